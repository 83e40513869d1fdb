//! The API server. Handlers use the modules that parse requests and write responses; only `routes` knows all of them.

use super::Rooms;

const API: Rooms = Rooms { name: "api", folder: "api/src", layered: false, table: &[] };

#[test]
fn api_modules_use_only_the_listed_siblings() {
    API.check();
}
