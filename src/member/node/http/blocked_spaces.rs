//! Warns a member of its confidential spaces that reject writes because a reader has lost its name.

use crate::handle::Parts;

/// Returns one warning if this member or its clients own such spaces. It has no prefixes, because
/// a caller may read the status without being allowed to list the spaces.
pub(super) fn warnings(parts: &Parts) -> Vec<String> {
    let (height, register) = parts.shared_status.register();
    let state = parts.latest.get();
    let name_of = register.name_lookup();
    let own = register
        .get(&parts.who.me)
        .map(|member| register.signer(&member.identity, height.next()));
    let Some(member) = own.as_ref().and_then(|signer| signer.member()) else {
        return Vec::new();
    };

    let spaces = match state.count_blocked_spaces(member, &name_of) {
        0 => return Vec::new(),
        1 => "1 confidential space of this member rejects".to_owned(),
        count => format!("{count} confidential spaces of this member reject"),
    };
    vec![format!(
        "{spaces} all writes, because a reader has left or its key was revoked or replaced. For a \
         replaced key, get the new one from its company, and run `consortium client accept READER \
         KEY --dir MEMBER_DIR`. Otherwise run: consortium space repair --dir MEMBER_DIR"
    )]
}
