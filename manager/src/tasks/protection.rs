//! A release opens no path before it has taken over, and none by failing.

use hoist_proto::spec::Route;

/// Gives each path that `routes` leave open the rules that it has among `guards`, if necessary with a route of its own.
pub(crate) fn keep_protection(routes: &mut Vec<Route>, guards: &[Route]) {
    let before = routes.clone();
    for address in guards.iter().chain(&before) {
        let Some(guard) = route_for(guards, address).filter(|guard| guard.is_protected()) else { continue };
        let Some(open) = route_for(&before, address).filter(|route| !route.is_protected()) else { continue };

        let closed = |route: &Route| Route {
            allow: guard.allow.clone(),
            basic_auth: guard.basic_auth.clone(),
            forward_auth: guard.forward_auth.clone(),
            ..route.clone()
        };
        match routes.iter_mut().find(|route| route.has_address_of(address)) {
            Some(route) => *route = closed(route),
            None => routes.push(Route {
                host: address.host.clone(),
                path: address.path.clone(),
                strip: guard.strip,
                redirect_from: Vec::new(),
                ..closed(open)
            }),
        }
    }
}

/// Returns the route that gets the requests for the host and path of another.
pub(crate) fn route_for<'a>(routes: &'a [Route], address: &Route) -> Option<&'a Route> {
    let enclosing = routes.iter().filter(|route| route.encloses(address));
    enclosing.max_by_key(|route| (route.host == address.host, route.path.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A route with `!` has a password.
    fn routes(text: &str) -> Vec<Route> {
        let route = |text: &str| Route {
            basic_auth: text.ends_with('!').then(String::new),
            ..Route::parse(text.trim_end_matches('!')).unwrap()
        };
        text.split(' ').map(route).collect()
    }

    #[test]
    fn only_the_paths_that_were_protected_stay_so() {
        for (guards, wanted, expected) in [
            ("a a/admin!", "a", "a a/admin!"),
            ("a a/admin!", "a a/admin", "a a/admin!"),
            ("a!", "a! a/open b", "a! a/open! b"),
            ("a! a/open", "a! a/open", "a! a/open"),
            ("a b!", "a", "a"),
        ] {
            let mut kept = routes(wanted);
            keep_protection(&mut kept, &routes(guards));
            assert_eq!(kept, routes(expected), "from {guards} to {wanted}");
        }
    }
}
