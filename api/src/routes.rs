//! The table of the API's routes: which handler answers a path, on which node, and for whom.

use std::collections::BTreeMap;

use axum::{
    Router,
    extract::DefaultBodyLimit,
    middleware,
    routing::{any, delete, get, head, post, put},
};
use hoist_proto::spec::{Config, Secret};

use super::{
    ApiState,
    access::{
        self,
        right::{ANY_DEPLOYER, ANY_ROLE, ANY_USER, Filter, Subject::*, deploy, view},
    },
    buildkit,
    docker::{
        auth, build, containers::*, disk, distribution, events, exec, files, images, info, networks, nodes, ping,
        plugins, services, swarm, tasks, volumes,
    },
    error::ApiError,
    history, hoist, log_history,
    proxy::{RouteTarget, unprivileged, workers},
    registry,
    request_span::in_request_span,
    route::{ApiRoute, container, container_in_body, here, leader, network, process},
    timeline,
};

/// All routes, without version prefixes (see [`version`](super::version)).
const ROUTES: &[ApiRoute] = &[
    // The daemon itself.
    here("/_ping", || get(ping::ping).head(ping::ping)).on_get(ANY_USER),
    here("/version", || get(ping::version)).on_get(ANY_USER),
    here("/info", || get(info::info)).on_get(ANY_ROLE.filtered(Filter::Info)),
    here("/events", || get(events::events)).on_get(ANY_ROLE.filtered(Filter::Events)),
    here("/system/df", || get(disk::usage)),
    here("/auth", || post(auth::check)).on_post(ANY_DEPLOYER),
    // Containers and processes in them.
    here("/containers/json", || get(list::list)).on_get(ANY_ROLE.filtered(Filter::Containers)),
    here("/containers/create", || post(create::create)),
    here("/containers/prune", || post(lifecycle::prune)),
    here("/containers/{id}", || delete(lifecycle::remove)).on_delete(deploy(Container)),
    container("/containers/{id}/json", || get(inspect::inspect))
        .for_workers()
        .on_get(view(Container).filtered(Filter::Container)),
    container("/containers/{id}/top", || get(inspect::top)).for_workers().on_get(deploy(Container)),
    container("/containers/{id}/logs", || get(logs::logs)).for_workers().on_get(view(Container)),
    container("/containers/{id}/stats", || get(stats::stats)).on_get(view(Container)),
    container("/containers/{id}/changes", || get(changes::changes)).on_get(deploy(Inside)),
    container("/containers/{id}/export", || get(changes::export)).on_get(deploy(Inside)),
    container("/containers/{id}/start", || post(lifecycle::start)).on_post(deploy(Started)),
    here("/containers/{id}/checkpoints", || get(checkpoints::list).post(checkpoints::create)),
    here("/containers/{id}/checkpoints/{checkpoint}", || delete(checkpoints::remove)),
    container("/containers/{id}/stop", || post(lifecycle::stop)).on_post(deploy(Container)),
    container("/containers/{id}/restart", || post(lifecycle::restart)).on_post(deploy(Started)),
    container("/containers/{id}/kill", || post(lifecycle::kill)).for_workers().on_post(deploy(Container)),
    container("/containers/{id}/pause", || post(lifecycle::pause)).on_post(deploy(Container)),
    container("/containers/{id}/unpause", || post(lifecycle::unpause)).on_post(deploy(Container)),
    here("/containers/{id}/rename", || post(lifecycle::rename)),
    container("/containers/{id}/resize", || post(lifecycle::resize)).for_workers().on_post(deploy(Container)),
    here("/containers/{id}/update", || post(update::update)),
    container("/containers/{id}/wait", || post(wait::wait)).for_workers().on_post(view(Container)),
    container("/containers/{id}/attach", || post(attach::attach)).for_workers().on_post(deploy(Inside)),
    container("/containers/{id}/attach/ws", || get(websocket::attach)).on_get(deploy(Inside)),
    container("/containers/{id}/archive", || head(copy::stat).get(copy::get).put(copy::put))
        .on_get(deploy(Inside))
        .on_put(deploy(Inside)),
    container("/containers/{id}/exec", || post(exec::create)).on_post(deploy(Inside)),
    process("/exec/{id}/start", || post(exec::start)).on_post(deploy(Exec)),
    process("/exec/{id}/resize", || post(exec::resize)).on_post(deploy(Exec)),
    process("/exec/{id}/json", || get(exec::inspect)).on_get(deploy(Exec)),
    here("/commit", || post(changes::commit)),
    container_in_body("/hoist/v1/exec", || post(hoist::exec::exec)).for_workers().on_post(deploy(Inside)),
    container("/hoist/v1/containers/{id}/connect", || post(hoist::connect::connect)).for_workers(),
    container("/hoist/v1/containers/{id}/signal", || post(hoist::job_control::signal)).for_workers(),
    container("/hoist/v1/containers/{id}/results", || get(hoist::job_code::results)).for_workers(),
    container("/hoist/v1/containers/{id}/image", || get(images::inspect::of_container))
        .on_get(view(Container).filtered(Filter::Image)),
    container("/hoist/v1/containers/{id}/publish-ports", || post(hoist::ports::publish)),
    container("/hoist/v1/containers/{id}/withhold-ports", || post(hoist::ports::withhold)),
    // Images.
    here("/images/json", || get(images::list::list)),
    here("/images/create", || post(images::pull::create)).on_post(deploy(Header)),
    here("/images/search", || get(images::search::search)),
    here("/images/prune", || post(images::remove::prune)),
    here("/images/get", || get(images::archive::save_many)),
    here("/images/load", || post(images::archive::load)),
    here("/images/{*path}", || any(images::named)).on_get(deploy(Header).filtered(Filter::Image)),
    here("/distribution/{*path}", || get(distribution::inspect)).on_get(deploy(Header)),
    // Networks and volumes.
    network("/networks", || get(networks::list)).on_get(ANY_ROLE.filtered(Filter::Networks)),
    network("/networks/", || get(networks::list)).on_get(ANY_ROLE.filtered(Filter::Networks)),
    network("/networks/create", || post(networks::create)).on_post(deploy(Header)),
    network("/networks/prune", || post(networks::prune)),
    network("/networks/{id}", || get(networks::inspect).delete(networks::remove))
        .on_get(view(Network).filtered(Filter::Network))
        .on_delete(deploy(Network)),
    network("/networks/{id}/connect", || post(networks::connect)),
    network("/networks/{id}/disconnect", || post(networks::disconnect)),
    here("/volumes", || get(volumes::list)).on_get(ANY_ROLE.filtered(Filter::Volumes)),
    here("/volumes/create", || post(volumes::create)).on_post(deploy(Header)),
    here("/volumes/prune", || post(volumes::prune)),
    here("/volumes/{name}", || get(volumes::inspect).delete(volumes::remove).put(volumes::update))
        .on_get(view(Volume).filtered(Filter::Volume))
        .on_delete(deploy(Volume)),
    // Plugins (refused), builds, and membership of a cluster.
    here("/plugins", || get(swarm::no_plugins)),
    here("/plugins/create", || any(swarm::plugins_unsupported)),
    here("/plugins/pull", || any(swarm::plugins_unsupported)),
    here("/plugins/privileges", || any(swarm::plugins_unsupported)),
    here("/plugins/{*path}", || any(plugins::missing)),
    here("/build", || post(build::build)),
    here("/build/prune", || post(build::prune)),
    here("/build/cancel", || post(build::cancel)),
    here("/session", || post(buildkit::session)),
    here("/grpc", || post(buildkit::grpc)),
    here("/swarm/init", || post(swarm::init)),
    here("/swarm/join", || post(swarm::join)),
    here("/swarm/leave", || post(swarm::leave)),
    // The cluster: nodes, services, tasks, secrets, configs.
    leader("/swarm", || get(swarm::inspect)),
    leader("/swarm/update", || post(swarm::update)),
    leader("/swarm/unlockkey", || get(swarm::unlock_key)),
    leader("/swarm/unlock", || post(swarm::unlock)),
    leader("/hoist/v1/swarm/snapshot", || post(hoist::snapshot::save)),
    leader("/nodes", || get(nodes::list)),
    leader("/nodes/{id}", || get(nodes::inspect).delete(nodes::remove)),
    leader("/nodes/{id}/update", || post(nodes::update)),
    leader("/services", || get(services::list::list)),
    leader("/services/create", || post(services::change::create)),
    leader("/services/{id}", || get(services::list::inspect).delete(services::change::remove)),
    leader("/services/{id}/update", || post(services::change::update)),
    leader("/services/{id}/logs", || get(services::logs::of_service)),
    leader("/tasks", || get(tasks::list)),
    leader("/tasks/{id}", || get(tasks::inspect)),
    leader("/tasks/{id}/logs", || get(services::logs::of_task)),
    leader("/secrets", || get(files::list::<Secret>)),
    leader("/secrets/create", || post(files::create::<Secret>)),
    leader("/secrets/{id}", || get(files::inspect::<Secret>).delete(files::remove::<Secret>)),
    leader("/secrets/{id}/update", || post(files::update::<Secret>)),
    leader("/configs", || get(files::list::<Config>)),
    leader("/configs/create", || post(files::create::<Config>)),
    leader("/configs/{id}", || get(files::inspect::<Config>).delete(files::remove::<Config>)),
    leader("/configs/{id}/update", || post(files::update::<Config>)),
    // Hoist's own API: builds, devices.
    here("/hoist/v1/swarm/restore", || post(hoist::snapshot::restore)),
    here("/hoist/v1/build", || post(hoist::build::build)).on_post(deploy(Header)),
    here("/hoist/v1/build/cache", || get(hoist::build::cache)),
    here("/hoist/v1/build/prune", || post(hoist::build::prune)),
    here("/hoist/v1/build/contexts", || post(hoist::build::begin)).on_post(deploy(Header)),
    here("/hoist/v1/build/contexts/tar", || post(hoist::build::tar)).on_post(deploy(Header)),
    here("/hoist/v1/build/contexts/remote", || post(hoist::build::remote)),
    here("/hoist/v1/build/contexts/{id}", || put(hoist::build::files).delete(hoist::build::forget))
        .on_put(deploy(Header))
        .on_delete(deploy(Header)),
    here("/hoist/v1/build/contexts/{id}/file", || get(hoist::build::file)).on_get(deploy(Header)),
    here("/hoist/v1/build/{id}", || delete(hoist::build::drop_results)).on_delete(deploy(Header)),
    here("/hoist/v1/build/{id}/login", || post(hoist::build::login)).on_post(deploy(Header)),
    here("/hoist/v1/build/{id}/outputs/{index}", || get(hoist::build::output)).on_get(deploy(Header)),
    here("/hoist/v1/run", || post(hoist::run::run)).on_post(deploy(Header)),
    here("/hoist/v1/dashboard", || post(hoist::dashboard::open).delete(hoist::dashboard::close)),
    here("/hoist/v1/dashboard/users", || get(hoist::dashboard::users).post(hoist::dashboard::add_user)),
    here("/hoist/v1/dashboard/users/{name}", || delete(hoist::dashboard::remove_user)),
    here("/hoist/v1/timeline", || get(timeline::read::list)).on_get(ANY_ROLE),
    here("/hoist/v1/logs", || get(hoist::logs::search)),
    here("/hoist/v1/logs/history", || get(log_history::read).delete(log_history::removal::delete)).on_get(view(Query)),
    here("/hoist/v1/logs/prune", || post(log_history::removal::prune)),
    here("/hoist/v1/node/logs/list", || post(log_history::node::list)),
    here("/hoist/v1/node/logs/read", || post(log_history::node::read)),
    here("/hoist/v1/node/logs/remove", || post(log_history::node::remove)),
    here("/hoist/v1/devices", || get(hoist::devices::list)).for_workers(),
    here("/hoist/v1/devices/aside", || post(hoist::devices::set_aside)).for_workers(),
    here("/hoist/v1/devices/return", || post(hoist::devices::take_back)).for_workers(),
    here("/hoist/v1/devices/specification", || get(hoist::devices::specification)),
    // Hoist's own API: projects and what belongs to services.
    leader("/hoist/v1/events", || get(hoist::projects::events)),
    here("/hoist/v1/network/warnings", || get(hoist::network::warnings)).on_get(ANY_ROLE),
    here("/hoist/v1/paths", || post(hoist::nodes::paths)).on_post(deploy(Header)),
    here("/hoist/v1/files", || post(hoist::projects::missing_files)).on_post(deploy(Header)),
    here("/hoist/v1/node/access-log", || post(hoist::access_log::page)),
    here("/hoist/v1/node/claims", || get(hoist::data::own_claims)),
    here("/hoist/v1/node/condition", || get(hoist::node_reports::condition)),
    here("/hoist/v1/node/problems", || get(crate::problems::get_of_node)),
    here("/hoist/v1/problems", || get(crate::problems::get)),
    here("/hoist/v1/node/cpu", || post(hoist::node_reports::cpu)),
    here("/hoist/v1/node/health", || post(hoist::node_health::check)),
    here("/hoist/v1/node/directory", || post(hoist::node_health::examine)),
    here("/hoist/v1/node/sessions", || post(hoist::node_sessions::query)),
    here("/hoist/v1/node/sessions/{id}", || {
        get(hoist::node_sessions::send_files).put(hoist::node_sessions::receive_files)
    }),
    here("/hoist/v1/node/timeline", || get(timeline::copy::export)),
    here("/hoist/v1/node/users", || post(hoist::node_users::query)),
    here("/hoist/v1/node/usage", || get(hoist::node_usage::usage)),
    here("/hoist/v1/node/usage/history", || get(hoist::node_usage::history)),
    here("/hoist/v1/node/metrics", || get(crate::metrics::for_manager)),
    here("/hoist/v1/images/fetch", || post(hoist::distribution::fetch)),
    here("/hoist/v1/images/keep", || post(hoist::image_copies::keep)),
    here("/hoist/v1/images/relay", || post(hoist::image_copies::relay)),
    here("/hoist/v1/images/transfers", || get(hoist::distribution::transfers)),
    leader("/hoist/v1/images/distribute", || post(hoist::distribution::distribute)),
    leader("/hoist/v1/mail", || {
        get(hoist::notifications::mail).put(hoist::notifications::set_mail).delete(hoist::notifications::remove_mail)
    }),
    leader("/hoist/v1/notifications", || get(hoist::notifications::list)),
    leader("/hoist/v1/notifications/{name}", || delete(hoist::notifications::remove).put(hoist::notifications::put)),
    leader("/hoist/v1/notifications/{name}/test", || post(hoist::notifications::test)),
    leader("/hoist/v1/routes", || get(hoist::routes::list)).on_get(ANY_ROLE.filtered(Filter::Routes)),
    leader("/hoist/v1/routes/acme", || {
        get(hoist::routes::acme).put(hoist::routes::set_acme).delete(hoist::routes::remove_acme)
    }),
    leader("/hoist/v1/routes/authority", || get(hoist::routes::authority)).on_get(ANY_ROLE),
    leader("/hoist/v1/routes/logs", || get(hoist::access_log::of_all_nodes))
        .on_get(ANY_ROLE.filtered(Filter::AccessLog)),
    leader("/hoist/v1/routes/maintenance", || get(hoist::routes::maintenance)),
    leader("/hoist/v1/routes/maintenance/{host}", || {
        put(hoist::routes::begin_maintenance).delete(hoist::routes::end_maintenance)
    }),
    leader("/hoist/v1/volumes", || get(hoist::nodes::volumes)).on_get(ANY_ROLE.filtered(Filter::Volumes)),
    leader("/hoist/v1/volumes/{name}/move", || post(hoist::volume_moves::start)),
    here("/hoist/v1/volumes/{name}/archive", || {
        get(hoist::volume_archives::export).put(hoist::volume_archives::import)
    }),
    here("/hoist/v1/volumes/{name}/pass", || {
        get(hoist::volume_steps::send).put(hoist::volume_steps::receive).post(hoist::direct_passes::step)
    }),
    here("/hoist/v1/volumes/step", || post(hoist::volume_steps::step)),
    leader("/hoist/v1/deleted-volumes", || get(hoist::deleted_volumes::list)).on_get(ANY_ROLE),
    leader("/hoist/v1/deleted-volumes/{name}/undelete", || post(hoist::deleted_volumes::undelete))
        .on_post(ANY_DEPLOYER),
    leader("/hoist/v1/data/forget", || post(hoist::data::forget)),
    leader("/hoist/v1/backups", || get(hoist::backups::list)).on_get(ANY_ROLE),
    leader("/hoist/v1/backups/{name}", || post(hoist::backups::run)).on_post(ANY_DEPLOYER),
    leader("/hoist/v1/backups/{name}/restore", || post(hoist::backups::restore)).on_post(ANY_DEPLOYER),
    leader("/hoist/v1/backups/{name}/drill", || post(hoist::backups::drill)).on_post(ANY_DEPLOYER),
    leader("/hoist/v1/backup-jobs", || get(hoist::backups::jobs)).on_get(ANY_ROLE),
    leader("/hoist/v1/backup-jobs/{name}/cancel", || post(hoist::backups::cancel)).on_post(ANY_DEPLOYER),
    leader("/hoist/v1/backup-targets", || get(hoist::backup_targets::list)),
    leader("/hoist/v1/backup-targets/{name}", || put(hoist::backup_targets::add).delete(hoist::backup_targets::remove)),
    leader("/hoist/v1/backup-targets/{name}/key", || post(hoist::backup_targets::key)),
    leader("/hoist/v1/backup-targets/{name}/check", || post(hoist::backups::check)),
    here("/hoist/v1/volumes/measure", || post(hoist::volumes::measure)),
    here("/hoist/v1/volumes/copy", || post(hoist::volumes::copy)),
    leader("/hoist/v1/nodes/{id}/data", || get(hoist::data::of_node)),
    leader("/hoist/v1/nodes/{id}/images", || get(hoist::image_copies::only_on_node)),
    leader("/hoist/v1/nodes/{id}/tasks", || get(hoist::nodes::active_tasks)),
    leader("/hoist/v1/nodes/{id}/tunnels", || get(hoist::node_tunnels::test)),
    leader("/hoist/v1/tasks/{id}", || get(hoist::projects::task)),
    leader("/hoist/v1/tasks/{id}/explain", || get(hoist::projects::explain)),
    leader("/hoist/v1/services/{id}/rebalance", || post(services::change::rebalance)),
    leader("/hoist/v1/secrets/{id}/rotate", || post(files::rotate::<Secret>)),
    leader("/hoist/v1/configs/{id}/rotate", || post(files::rotate::<Config>)),
    leader("/hoist/v1/projects", || get(hoist::projects::list)).on_get(ANY_ROLE.filtered(Filter::Projects)),
    leader("/hoist/v1/projects/{name}", || get(hoist::projects::inspect))
        .on_get(view(Project).filtered(Filter::Project)),
    leader("/hoist/v1/projects/{name}/containers", || get(hoist::projects::containers::list))
        .on_get(view(Project).filtered(Filter::ProjectContainers)),
    leader("/hoist/v1/projects/{name}/containers/events", || get(hoist::projects::containers::events))
        .on_get(view(Project).filtered(Filter::ProjectEvents)),
    leader("/hoist/v1/projects/{name}/data", || get(hoist::data::of_project)).on_get(view(Project)),
    leader("/hoist/v1/projects/{name}/plan", || post(hoist::projects::plan)).on_post(deploy(Project)),
    leader("/hoist/v1/projects/{name}/up", || post(hoist::projects::up)).on_post(deploy(Project)),
    leader("/hoist/v1/projects/{name}/publish-ports", || post(hoist::projects::publish_ports)).on_post(deploy(Project)),
    here("/hoist/v1/projects/{name}/accept-deleted-paths", || post(hoist::deleted_paths::accept_for_restart))
        .on_post(deploy(Project)),
    leader("/hoist/v1/projects/{name}/create", || post(hoist::projects::create)).on_post(deploy(Project)),
    leader("/hoist/v1/projects/{name}/revisions", || get(hoist::projects::revisions))
        .on_get(view(Project).filtered(Filter::Revisions)),
    leader("/hoist/v1/projects/{name}/rollback", || post(hoist::projects::rollback)).on_post(deploy(Project)),
    leader("/hoist/v1/projects/{name}/rollback-plan", || get(hoist::projects::rollback_plan)).on_get(deploy(Project)),
    leader("/hoist/v1/projects/{name}/down", || post(hoist::projects::down)).on_post(deploy(Project)),
    leader("/hoist/v1/projects/{name}/stop", || post(hoist::projects::stop)).on_post(deploy(Project)),
    leader("/hoist/v1/projects/{name}/start", || post(hoist::projects::start)).on_post(deploy(Project)),
    leader("/hoist/v1/projects/{name}/scale", || post(hoist::projects::scale)).on_post(deploy(Project)),
    leader("/hoist/v1/projects/{name}/rm", || post(hoist::projects::rm)).on_post(deploy(Project)),
    // Hoist's own API: users and their rights.
    here("/hoist/v1/access", || get(access::handlers::show)).on_get(ANY_USER),
    leader("/hoist/v1/access/rules", || get(access::handlers::rules).put(access::handlers::set_rules)),
    leader("/hoist/v1/tokens", || get(access::handlers::tokens).post(access::handlers::create_token)),
    leader("/hoist/v1/tokens/{name}", || delete(access::handlers::remove_tokens)),
    here("/hoist/v1/audit", || get(timeline::read::audit)),
    // The cluster's own registry.
    here("/v2/", || get(registry::protocol::greet)).on_get(ANY_ROLE),
    here("/v2/{*path}", || any(registry::protocol::answer)).on_any(deploy(Repository)),
    leader("/hoist/v1/registry/images", || get(registry::commands::list)).on_get(ANY_ROLE),
    leader("/hoist/v1/registry/images/{*name}", || delete(registry::commands::remove)).on_delete(deploy(Repository)),
    leader("/hoist/v1/registry/prune", || post(registry::commands::prune)).on_post(ANY_DEPLOYER),
    here("/hoist/v1/node/registry", || post(registry::node::answer)),
    here("/hoist/v1/node/registry/{digest}", || get(registry::node::send_blob).put(registry::node::receive_blob)),
    // Hoist's own API: jobs and their queue.
    leader("/hoist/v1/jobs", || get(hoist::jobs::list).post(hoist::jobs::submit)).for_workers(),
    leader("/hoist/v1/jobs/{name}", || get(hoist::jobs::inspect).delete(hoist::jobs::remove)).for_workers(),
    leader("/hoist/v1/jobs/{name}/tasks", || get(hoist::jobs::tasks)).for_workers(),
    leader("/hoist/v1/jobs/{name}/transfers", || get(hoist::distribution::job_transfers)).for_workers(),
    leader("/hoist/v1/jobs/{name}/wait", || post(hoist::jobs::wait)).for_workers(),
    leader("/hoist/v1/jobs/{name}/cancel", || post(hoist::jobs::cancel)).for_workers(),
    leader("/hoist/v1/jobs/{name}/update", || post(hoist::jobs::update)).for_workers(),
    leader("/hoist/v1/jobs/{name}/hold", || post(hoist::jobs::hold)).for_workers(),
    leader("/hoist/v1/jobs/{name}/release", || post(hoist::jobs::release)).for_workers(),
    leader("/hoist/v1/jobs/{name}/requeue", || post(hoist::jobs::requeue)).for_workers(),
    leader("/hoist/v1/jobs/{name}/requeue-hold", || post(hoist::job_control::requeue_hold)).for_workers(),
    leader("/hoist/v1/jobs/{name}/suspend", || post(hoist::job_control::suspend)).for_workers(),
    leader("/hoist/v1/jobs/{name}/resume", || post(hoist::job_control::resume)).for_workers(),
    leader("/hoist/v1/jobs/{name}/attend", || get(hoist::job_attendance::attend)).for_workers(),
    leader("/hoist/v1/jobs/{name}/start", || get(hoist::jobs::start)).for_workers(),
    leader("/hoist/v1/sessions", || get(hoist::sessions::list).post(hoist::sessions::create)).for_workers(),
    leader("/hoist/v1/sessions/{name}", || get(hoist::sessions::inspect).delete(hoist::sessions::remove)).for_workers(),
    leader("/hoist/v1/sessions/{name}/start", || post(hoist::sessions::start)).for_workers(),
    leader("/hoist/v1/sessions/{name}/update", || post(hoist::sessions::update)).for_workers(),
    leader("/hoist/v1/sessions/{name}/host-key", || post(hoist::sessions::host_key)).for_workers(),
    leader("/hoist/v1/sessions/{name}/stop", || post(hoist::sessions::stop)).for_workers(),
    leader("/hoist/v1/crons", || get(hoist::jobs::crons).post(hoist::jobs::add_cron)).for_workers(),
    leader("/hoist/v1/crons/{name}", || delete(hoist::jobs::remove_cron)).for_workers(),
    leader("/hoist/v1/crons/{name}/pause", || post(hoist::jobs::pause_cron)).for_workers(),
    leader("/hoist/v1/crons/{name}/resume", || post(hoist::jobs::resume_cron)).for_workers(),
    leader("/hoist/v1/queue", || get(hoist::jobs::rules).put(hoist::jobs::set_rules)).for_workers(),
    leader("/hoist/v1/queue/nodes", || get(hoist::jobs::nodes)).for_workers(),
    leader("/hoist/v1/queue/nodes/{name}", || post(hoist::jobs::change_node)).for_workers(),
    leader("/hoist/v1/queue/check", || post(hoist::jobs::check)).for_workers(),
    here("/hoist/v1/queue/caller", || get(hoist::job_caller::get)).for_workers(),
    here("/hoist/v1/queue/images", || get(hoist::job_images::find).post(hoist::job_images::upload)).for_workers(),
    leader("/hoist/v1/queue/code", || post(hoist::job_code::upload)).for_workers(),
    leader("/hoist/v1/queue/code/stamps", || post(hoist::job_code::stamps)).for_workers(),
    leader("/hoist/v1/usage", || get(hoist::jobs::usage)).for_workers(),
    leader("/hoist/v1/usage/budgets", || get(hoist::jobs::budgets)).for_workers(),
];

/// Returns a router with the whole API.
pub fn router(state: ApiState) -> Router {
    let mut places = BTreeMap::<RouteTarget, Router<ApiState>>::new();
    for route in ROUTES {
        let routes = places.remove(&route.place).unwrap_or_default();
        places.insert(route.place, routes.route(route.path, (route.methods)()));
    }
    let admitted: Router = places
        .into_iter()
        .fold(Router::new(), |all, (place, routes)| all.merge(place.apply(routes, &state)))
        .fallback(not_found)
        .method_not_allowed_fallback(not_found)
        .layer(middleware::from_fn_with_state(state.clone(), workers::to_manager))
        .layer(middleware::from_fn_with_state(state.clone(), history::record_change))
        .layer(middleware::from_fn_with_state(state.clone(), unprivileged::admit))
        // Archives have no size limit; handlers that read JSON have their own.
        .layer(DefaultBodyLimit::disable())
        .with_state(state.clone());

    let gate = middleware::from_fn_with_state((state, admitted.clone()), access::admit);
    admitted.layer(gate).layer(middleware::from_fn(in_request_span))
}

/// Returns the paths of all routes.
pub fn route_paths() -> impl Iterator<Item = &'static str> {
    ROUTES.iter().map(|route| route.path)
}

/// Returns the route that has this path in the table.
pub fn find(path: &str) -> Option<&'static ApiRoute> {
    ROUTES.iter().find(|route| route.path == path)
}

/// Returns whether `/containers/{id}/VERB` is a route.
pub fn is_container_verb(verb: &str) -> bool {
    let path = |route: &ApiRoute| route.path.strip_prefix("/containers/{id}/");
    ROUTES.iter().any(|route| path(route) == Some(verb))
}

async fn not_found() -> ApiError {
    ApiError::not_found("page not found")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::proxy::ContainerLocator::{ByExec, InPath};

    #[test]
    fn route_paths_contain_the_id_their_target_needs() {
        for route in ROUTES {
            let part = match route.place {
                RouteTarget::ContainersNode(InPath) => "/containers/{id}/",
                RouteTarget::ContainersNode(ByExec) => "/exec/{id}/",
                _ => "/",
            };
            assert!(route.path.contains(part), "{} has no {part}", route.path);
        }
    }

    #[test]
    fn route_paths_are_unique() {
        let mut seen = BTreeSet::new();
        let twice: Vec<&str> = ROUTES.iter().map(|route| route.path).filter(|path| !seen.insert(*path)).collect();
        assert!(twice.is_empty(), "{twice:?}: duplicate paths: only the first is ever found");
    }

    #[test]
    fn workers_and_unprivileged_users_cannot_read_the_access_log() {
        for path in ["/hoist/v1/routes/logs", "/hoist/v1/node/access-log"] {
            assert!(!find(path).unwrap().for_workers, "{path}");
        }
    }

    #[test]
    fn workers_and_unprivileged_users_cannot_use_the_log_history() {
        for path in [
            "/hoist/v1/logs",
            "/hoist/v1/logs/history",
            "/hoist/v1/logs/prune",
            "/hoist/v1/node/logs/list",
            "/hoist/v1/node/logs/read",
            "/hoist/v1/node/logs/remove",
        ] {
            assert!(!find(path).unwrap().for_workers, "{path}");
        }
    }

    /// Services own their containers, so only requests that change or remove the container itself stay on its node.
    #[test]
    fn containers_are_reached_from_every_manager() {
        let of_containers = ROUTES.iter().filter(|route| route.path.starts_with("/containers/{id}"));
        let local: Vec<&str> =
            of_containers.filter(|route| route.place == RouteTarget::Here).map(|route| route.path).collect();
        assert_eq!(
            local,
            [
                "/containers/{id}",
                "/containers/{id}/checkpoints",
                "/containers/{id}/checkpoints/{checkpoint}",
                "/containers/{id}/rename",
                "/containers/{id}/update"
            ]
        );
    }
}
