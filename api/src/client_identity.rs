//! Identifies the client of a connection, and the caller of a request.

use std::{convert::Infallible, net::IpAddr, sync::Arc};

use axum::{
    extract::FromRequestParts,
    http::{Extensions, HeaderMap, HeaderValue, Request, Uri, request::Parts},
};
use hoist_proto::{
    id::TokenId,
    spec::{AccessUser, QueueCaller, RunAs},
};
use hoist_timeline::Entry;
use hoist_toolbox::json;
use tokio::net::UnixStream;

use super::{stream::connection::ClientSocket, user_database};

/// The header with the caller's uid in a request that another manager has forwarded. It is ignored in all other
/// requests.
const CALLER_UID_HEADER: &str = "hoist-caller-uid";
/// The header with the groups of an unprivileged caller, the primary one first.
const CALLER_GROUPS_HEADER: &str = "hoist-caller-groups";
/// The header with the name under which the first node has recorded the request. It grants nothing.
const CALLER_NAME_HEADER: &str = "hoist-caller-name";
/// The header with a member's name and groups, as JSON.
const CALLER_MEMBER_HEADER: &str = "hoist-caller-member";

/// The user and group of a caller whom the forwarding node does not name.
const NOBODY_ID: u32 = 65_534;

/// Who makes a request. There is no default: one that nothing vouches for is [`Self::Anonymous`].
#[derive(Debug, Clone)]
pub enum ClientIdentity {
    /// A client of the endpoint that has shown no token.
    Anonymous { address: Option<IpAddr> },
    /// A connection from another node, each of whose requests names its caller.
    Node,
    /// Root, the socket's group, a client with a certificate, an admin of the access rules, or the daemon itself.
    Admin(Caller),
    /// A Unix account, which may use the queue as itself. On a manager, the access rules may make it a member.
    Account(Caller, Arc<RunAs>),
    /// A user whose rights the access rules decide.
    Member(Caller, Arc<AccessUser>),
}

/// What is known about a caller. None of it grants anything.
#[derive(Debug, Clone, Default)]
pub struct Caller {
    /// That of a client on a unix socket; root's for a client with a certificate.
    pub(crate) uid: Option<u32>,
    /// The name of a token or of the dashboard's user, or that by which the forwarding node knows them.
    pub(crate) person: Option<Arc<str>>,
    pub(crate) token: Option<TokenId>,
    pub(crate) address: Option<IpAddr>,
    /// Set once the caller has been looked up. A command inside a job acts as the job's owner.
    identified: Option<Arc<QueueCaller>>,
    is_forwarded: bool,
    /// Whether another node has recorded the request on the timeline, or has made it without a user.
    is_accounted_for: bool,
}

/// The kinds of callers whose requests a node forwards under a prefix. A node whose version does not know such callers has
/// no such path, so it cannot mistake the request for one of root's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ForwardedAs {
    Account,
    Member,
}

impl ForwardedAs {
    fn prefix(self) -> &'static str {
        match self {
            Self::Account => "/hoist/v1/unprivileged",
            Self::Member => "/hoist/v1/member",
        }
    }
}

impl ClientIdentity {
    pub fn of(socket: &ClientSocket) -> Self {
        match socket {
            ClientSocket::Unix(stream) => Self::Admin(Caller {
                uid: stream.peer_cred().ok().map(|credentials| credentials.uid()),
                ..Caller::default()
            }),
            // As with Docker, clients that may connect over TCP have full control of the machine.
            ClientSocket::Tls(stream) => {
                let address = stream.get_ref().0.peer_addr().ok().map(|peer| peer.ip().to_canonical());
                Self::Admin(Caller { uid: Some(0), address, ..Caller::default() })
            }
            ClientSocket::Tunnel(_) => Self::Node,
        }
    }

    /// Returns the daemon's own user, for what its settings ask for.
    pub fn of_daemon() -> Self {
        Self::Admin(Caller { uid: Some(rustix::process::geteuid().as_raw()), ..Caller::default() })
    }

    /// Returns the caller of what this node asks of another one by itself.
    pub(crate) fn of_node() -> Self {
        Self::Admin(Caller::default())
    }

    /// Returns a user who has signed in to the dashboard, and whom the access rules name.
    pub fn of_member(user: AccessUser, address: Option<IpAddr>) -> Self {
        Self::Member(Caller { person: Some(user.name.as_str().into()), address, ..Caller::default() }, Arc::new(user))
    }

    /// Returns the client on the socket that is open to everyone, or `None` if the kernel does not identify it.
    pub async fn unprivileged(stream: &UnixStream) -> Option<Self> {
        let credentials = stream.peer_cred().ok()?;
        let (uid, gid) = (credentials.uid(), credentials.gid());
        // If this fails, the queue adds the missing groups when a job starts.
        let account = user_database::account(uid).await;
        let mut groups: Vec<u32> = account.into_iter().flat_map(|account| account.gids).collect();
        // A login may have further ones, from PAM or `newgrp`.
        groups.extend(hoist_runtime::inherit::peer_groups(stream).ok()?);
        groups.retain(|group| *group != gid);
        groups.sort_unstable();
        groups.dedup();

        let run_as = RunAs { uid, gid, groups, ..RunAs::default() };
        Some(Self::Account(Caller { uid: Some(uid), ..Caller::default() }, Arc::new(run_as)))
    }

    /// Returns the caller of a request.
    pub fn of_request(extensions: &Extensions, headers: &HeaderMap) -> Self {
        match extensions.get::<Self>() {
            None => Self::Anonymous { address: None },
            Some(Self::Node) => Self::named_by_node(extensions.get().copied(), headers),
            Some(peer) => peer.clone(),
        }
    }

    fn named_by_node(kind: Option<ForwardedAs>, headers: &HeaderMap) -> Self {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let uid = text(CALLER_UID_HEADER).and_then(|text| text.parse().ok());

        // Nodes before protocol 19 send a uid without a name, and record nothing.
        let person =
            headers.get(CALLER_NAME_HEADER).map(|name| Arc::<str>::from(String::from_utf8_lossy(name.as_bytes())));
        let is_accounted_for = person.is_some() || uid.is_none();
        let caller = Caller { uid, person, is_forwarded: true, is_accounted_for, ..Caller::default() };

        match kind {
            None => Self::Admin(caller),
            Some(ForwardedAs::Account) => {
                let mut groups =
                    text(CALLER_GROUPS_HEADER).unwrap_or_default().split(',').filter_map(|group| group.parse().ok());
                let gid = groups.next().unwrap_or(NOBODY_ID);
                let run_as = RunAs { uid: uid.unwrap_or(NOBODY_ID), gid, groups: groups.collect(), ..RunAs::default() };
                Self::Account(caller, Arc::new(run_as))
            }
            Some(ForwardedAs::Member) => {
                let user = headers.get(CALLER_MEMBER_HEADER).and_then(|user| json::from_slice(user.as_bytes()).ok());
                user.map_or(Self::Anonymous { address: None }, |user| Self::Member(caller, Arc::new(user)))
            }
        }
    }

    pub(crate) fn details(&self) -> Option<&Caller> {
        match self {
            Self::Anonymous { .. } | Self::Node => None,
            Self::Admin(caller) | Self::Account(caller, _) | Self::Member(caller, _) => Some(caller),
        }
    }

    fn with_details(mut self, change: impl FnOnce(&mut Caller)) -> Self {
        if let Self::Admin(caller) | Self::Account(caller, _) | Self::Member(caller, _) = &mut self {
            change(caller);
        }
        self
    }

    fn uid(&self) -> Option<u32> {
        self.details()?.uid
    }

    fn run_as(&self) -> Option<&RunAs> {
        if let Self::Account(_, run_as) = self { Some(run_as) } else { None }
    }

    /// Returns where a client on the network is.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        if let Self::Anonymous { address } = self { *address } else { self.details()?.address }
    }

    /// Returns the same caller on behalf of a user who has signed in with a password.
    #[must_use]
    pub fn on_behalf_of(self, person: &str) -> Self {
        self.with_details(|caller| caller.person = Some(person.into()))
    }

    /// Returns the same caller, whose browser is at this address.
    #[must_use]
    pub fn at_address(self, address: IpAddr) -> Self {
        self.with_details(|caller| caller.address = Some(address))
    }

    /// Returns the name of the user who makes the request.
    pub fn name(&self) -> String {
        let person = self.details().and_then(|caller| caller.person.as_deref());
        person.map_or_else(|| self.caller().user, str::to_owned)
    }

    /// Adds to an entry of the timeline who has asked for it, with which token, and from where.
    pub fn sign(&self, entry: Entry) -> Entry {
        Entry {
            user: self.details().map(|_| self.name()),
            token: self.details().and_then(|caller| caller.token.as_ref()).map(ToString::to_string),
            address: self.address().map(|address| address.to_string()),
            ..entry
        }
    }

    /// Returns whether the caller is this daemon's root, and has not signed in under a name.
    pub fn is_local_root(&self) -> bool {
        self.details().is_some_and(|caller| caller.uid == Some(0) && !caller.is_forwarded && caller.person.is_none())
    }

    /// Returns whether it is up to this node to record the request on the timeline.
    pub fn is_recorded_here(&self) -> bool {
        self.details().is_none_or(|caller| !caller.is_accounted_for)
    }

    /// Adds the caller to the headers of a request that is forwarded.
    pub fn add_caller_headers(&self, headers: &mut HeaderMap) {
        let groups = self.run_as().map(|run_as| {
            let all = std::iter::once(&run_as.gid).chain(&run_as.groups);
            all.map(ToString::to_string).collect::<Vec<_>>().join(",")
        });
        let member = if let Self::Member(_, user) = self { serde_json::to_string(&**user).ok() } else { None };
        let uid = self.uid().map(|uid| uid.to_string());

        for (name, value) in [(CALLER_UID_HEADER, uid), (CALLER_GROUPS_HEADER, groups), (CALLER_MEMBER_HEADER, member)]
        {
            match value.and_then(|value| HeaderValue::from_bytes(value.as_bytes()).ok()) {
                Some(value) => headers.insert(name, value),
                None => headers.remove(name),
            };
        }
        let name = HeaderValue::from_bytes(self.name().as_bytes());
        headers.insert(CALLER_NAME_HEADER, name.unwrap_or(HeaderValue::from_static("unknown")));
    }

    /// Returns the path under which another node receives this caller's request.
    pub fn forwarded_path(&self, path: &str) -> String {
        let prefix = match self {
            Self::Admin(_) => "",
            Self::Account(..) => ForwardedAs::Account.prefix(),
            // Without a member's header, the next node takes the caller for anonymous too.
            Self::Member(..) | Self::Anonymous { .. } | Self::Node => ForwardedAs::Member.prefix(),
        };
        format!("{prefix}{path}")
    }

    /// Returns whether the caller may only use the queue, and only as themselves.
    pub fn is_unprivileged(&self) -> bool {
        self.run_as().is_some()
    }

    /// Returns whether another node has forwarded the request.
    pub fn speaks_for_others(&self) -> bool {
        self.details().is_some_and(|caller| caller.is_forwarded)
    }

    /// Returns the caller as the queue knows them. One who has not been looked up is named by their uid.
    pub fn caller(&self) -> QueueCaller {
        if let Some(caller) = self.details().and_then(|caller| caller.identified.as_ref()) {
            return QueueCaller::clone(caller);
        }

        let user = match self.uid() {
            None => "nobody".to_owned(),
            Some(0) => "root".to_owned(),
            Some(uid) => uid.to_string(),
        };
        QueueCaller { user, uid: self.uid(), run_as: self.run_as().cloned(), ..QueueCaller::default() }
    }
}

/// Removes the prefix from the path of a request that another node forwards for a caller who is no admin.
pub fn strip_caller_prefix<B>(request: &mut Request<B>) {
    if !matches!(request.extensions().get(), Some(ClientIdentity::Node)) {
        return;
    }

    let path = request.uri().path_and_query().map_or("", |path| path.as_str());
    let without = |kind: ForwardedAs| {
        let rest = path.strip_prefix(kind.prefix()).filter(|rest| rest.starts_with('/'))?;
        Some((kind, rest.parse::<Uri>().ok()?))
    };
    if let Some((kind, uri)) = [ForwardedAs::Account, ForwardedAs::Member].into_iter().find_map(without) {
        *request.uri_mut() = uri;
        request.extensions_mut().insert(kind);
    }
}

/// Lets a request continue in the name of a user. If it is forwarded, the next node identifies them again.
pub fn mark_identified<B>(request: &mut Request<B>, identified: QueueCaller) {
    let peer = ClientIdentity::of_request(request.extensions(), request.headers());
    request.extensions_mut().insert(peer.with_details(|caller| caller.identified = Some(Arc::new(identified))));
}

/// Lets a request continue with the daemon's own rights, once it is known that the caller may make it.
pub fn mark_authorized<B>(request: &mut Request<B>) {
    let peer = ClientIdentity::of_request(request.extensions(), request.headers());
    if let Some(caller) = peer.details() {
        request.extensions_mut().insert(ClientIdentity::Admin(Caller { is_forwarded: false, ..caller.clone() }));
    }
}

impl<S: Sync> FromRequestParts<S> for ClientIdentity {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of_request(&parts.extensions, &parts.headers))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn admin(uid: u32) -> ClientIdentity {
        ClientIdentity::Admin(Caller { uid: Some(uid), ..Caller::default() })
    }

    /// Returns the path and the caller of a request that `sender` makes, as it arrives on a connection of `peer`.
    fn arrival(sender: &ClientIdentity, peer: ClientIdentity, change: fn(&mut HeaderMap)) -> (String, ClientIdentity) {
        let mut request = Request::builder().uri(sender.forwarded_path("/v1.50/hoist/v1/jobs?me=1")).body(()).unwrap();
        sender.add_caller_headers(request.headers_mut());
        change(request.headers_mut());
        request.extensions_mut().insert(peer);

        strip_caller_prefix(&mut request);
        (request.uri().to_string(), ClientIdentity::of_request(request.extensions(), request.headers()))
    }

    fn forwarded(sender: &ClientIdentity) -> ClientIdentity {
        let (path, caller) = arrival(sender, ClientIdentity::Node, |_| {});
        assert_eq!(path, "/v1.50/hoist/v1/jobs?me=1");
        caller
    }

    #[test]
    fn caller_header_is_trusted_only_from_managers() {
        assert_eq!(arrival(&admin(0), admin(1000), |_| {}).1.uid(), Some(1000), "a client cannot name another caller");
        assert_eq!(forwarded(&admin(0)).uid(), Some(0));
        assert_eq!(forwarded(&ClientIdentity::of_node()).uid(), None);
    }

    #[test]
    fn a_forwarded_request_keeps_its_users_name_and_is_recorded_once() {
        let zoe = admin(0).on_behalf_of("zoë");
        let seen = |(_, caller): (String, ClientIdentity)| (caller.name(), caller.is_recorded_here());

        assert!(!seen(arrival(&zoe, ClientIdentity::Node, HeaderMap::clear)).1, "a node's own request");
        assert_eq!(seen(arrival(&zoe, ClientIdentity::Node, |_| {})), ("zoë".into(), false));
        assert_eq!(seen(arrival(&zoe, admin(0), |_| {})), ("root".into(), true));
        let of_older_node = arrival(&zoe, ClientIdentity::Node, |headers| drop(headers.remove(CALLER_NAME_HEADER)));
        assert_eq!(seen(of_older_node), ("root".into(), true));
    }

    #[test]
    fn unprivileged_caller_stays_unprivileged_when_forwarded() {
        let run_as = RunAs { uid: 1000, gid: 100, groups: vec![4, 5], ..RunAs::default() };
        let ann = ClientIdentity::Account(Caller { uid: Some(1000), ..Caller::default() }, Arc::new(run_as.clone()));

        // A client cannot use this path, whatever headers it sends.
        assert!(arrival(&ann, admin(7), |_| {}).0.starts_with(ForwardedAs::Account.prefix()));
        assert_eq!(forwarded(&ann).caller().run_as, Some(run_as));
    }

    #[test]
    fn nobody_becomes_an_admin_by_being_forwarded_or_unknown() {
        let user = AccessUser { name: "ci".into(), groups: ["wëb".to_owned()].into() };
        let member = ClientIdentity::of_member(user.clone(), None);
        assert_matches!(forwarded(&member), ClientIdentity::Member(_, arrived) if *arrived == user);

        let unknown = ClientIdentity::of_request(&Extensions::new(), &HeaderMap::new());
        for caller in [forwarded(&unknown), arrival(&member, ClientIdentity::Node, HeaderMap::clear).1, unknown] {
            assert_matches!(caller, ClientIdentity::Anonymous { .. });
        }
    }
}
