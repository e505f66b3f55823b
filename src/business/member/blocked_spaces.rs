//! Warns a member of confidential spaces that reject writes because a reader has lost its name.

use consortium_membership::register;
use consortium_node::services::Member;
use consortium_records::RecordsReader;

use crate::closed::own_name;

/// Returns the warnings about such spaces of this member. They have no prefixes, because a caller
/// may read the status without being allowed to list the spaces.
pub(super) fn warnings(member: Member<'_>) -> Vec<String> {
    let (height, register) = member.register();
    let state = member.state();
    let name_of = register.name_lookup();
    let signer_of = |entry: &register::Member| register.signer(&entry.identity, height.next());
    let Some(name) = &own_name(member) else {
        return Vec::new();
    };

    let mut warnings = Vec::from_iter(blocked(state.count_blocked_spaces(name, &name_of)));

    // A company that has left has no new key to accept.
    for company in state.former_field_readers(name, &name_of) {
        let mut signers = register.members().map(|(_, entry)| signer_of(entry));
        if signers.any(|signer| signer.member() == Some(&company)) {
            warnings.push(replaced_identity(&company));
        }
    }
    warnings
}

fn blocked(count: usize) -> Option<String> {
    let spaces = match count {
        0 => return None,
        1 => "1 confidential space of this member rejects".to_owned(),
        count => format!("{count} confidential spaces of this member reject"),
    };
    Some(format!(
        "{spaces} all writes, because a reader has left or its key was revoked or replaced. For a \
         replaced key, get the new one from its company, and run `consortium client accept READER \
         KEY --dir MEMBER_DIR`. Otherwise run: consortium space repair --dir MEMBER_DIR"
    ))
}

fn replaced_identity(company: &str) -> String {
    format!(
        "the new identity key of {company} cannot use the private fields of its former key. Each \
         of its partners must get the new key from {company}, and run `consortium client accept \
         {company} KEY --dir PARTNER_DIR`. For fields without a partner, see \
         docs/use/private-fields.md#if-an-identity-key-is-lost"
    )
}
