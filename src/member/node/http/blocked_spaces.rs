//! Warns a member of confidential spaces that reject writes because a reader has lost its name.

use consortium_membership::register::Member;
use consortium_records::RecordsReader;

use crate::handle::Parts;

/// Returns the warnings about such spaces of this member. They have no prefixes, because a caller
/// may read the status without being allowed to list the spaces.
pub(super) fn warnings(parts: &Parts) -> Vec<String> {
    let (height, register) = parts.shared_status.register();
    let state = parts.latest.get();
    let name_of = register.name_lookup();
    let signer_of = |member: &Member| register.signer(&member.identity, height.next());
    let own = register.get(&parts.who.me).map(signer_of);
    let Some(member) = own.as_ref().and_then(|signer| signer.member()) else {
        return Vec::new();
    };

    let mut warnings = Vec::from_iter(blocked(state.count_blocked_spaces(member, &name_of)));

    // A company that has left has no new key to accept.
    for company in state.former_field_readers(member, &name_of) {
        let mut signers = register.members().map(|(_, member)| signer_of(member));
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
