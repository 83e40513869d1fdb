//! Scopes of tokens (distribution's "Token Scope Documentation"): `repository:library/busybox:pull,push`.

/// Returns the scope for a repository.
pub(crate) fn repository(path: &str, actions: &str) -> String {
    format!("repository:{path}:{actions}")
}

/// Splits a scope into resource and actions. The resource may contain a port, and thus another colon.
fn parts(scope: &str) -> Option<(&str, impl Iterator<Item = &str> + Clone)> {
    let (resource, actions) = scope.rsplit_once(':')?;
    resource.contains(':').then_some((resource, actions.split(',').filter(|action| !action.is_empty())))
}

/// Returns the scopes of a challenge that the requested ones do not cover.
pub(crate) fn missing_scopes(asked: &[String], challenge: &str) -> Vec<String> {
    let covered = |wanted: &str| match parts(wanted) {
        // Scopes in another format are requested as they are; empty ones are ignored.
        None => wanted.is_empty(),
        Some((resource, mut actions)) => actions.all(|action| {
            let same = asked.iter().filter_map(|scope| parts(scope)).filter(|(known, _)| *known == resource);
            same.into_iter().any(|(_, mut known)| known.any(|known| known == action || known == "*"))
        }),
    };
    challenge
        .split(' ')
        .filter(|scope| !covered(scope) && !asked.iter().any(|known| known == scope))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_scopes_are_added() {
        let asked = [repository("a/b", "pull,push"), repository("c", "pull"), "registry:catalog:*".to_owned()];
        for (challenge, lacks) in [
            ("", &[][..]),
            ("repository:a/b:pull repository:c:pull", &[]),
            ("repository:c:push,pull", &["repository:c:push,pull"]),
            ("repository:proxy/a/b:pull  repository:a/b:push", &["repository:proxy/a/b:pull"]),
            ("registry:catalog:read", &[]),
            ("repository:host:5000/x:pull", &["repository:host:5000/x:pull"]),
            ("aws", &["aws"]),
        ] {
            assert_eq!(missing_scopes(&asked, challenge), lacks, "{challenge}");
        }
    }
}
