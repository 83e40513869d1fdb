//! An HTTP server that records what a lab's machines post to it.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpStream,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use super::lab::TestLab;

#[derive(Default)]
struct Received {
    /// The path and the body of each request that was accepted.
    requests: Mutex<Vec<(String, String)>>,
    refuses: AtomicBool,
}

/// The server. Its thread ends with the test's process.
pub struct Webhook {
    pub url: String,
    received: Arc<Received>,
}

impl Webhook {
    pub fn start(lab: &TestLab) -> Self {
        let (listener, received) = (lab.listen(), Arc::<Received>::default());
        let server = Self { url: format!("http://{}", listener.local_addr().unwrap()), received: received.clone() };
        thread::spawn(move || listener.incoming().flatten().for_each(|client| drop(answer(&client, &received))));
        server
    }

    /// Sets whether requests are answered with an error.
    pub fn refuse(&self, refuses: bool) {
        self.received.refuses.store(refuses, Ordering::SeqCst);
    }

    pub fn bodies(&self, path: &str) -> Vec<String> {
        let requests = self.received.requests.lock().unwrap();
        super::observed(requests.iter().filter(|(to, _)| to == path).map(|(_, body)| body.clone()).collect())
    }

    /// Returns the titles of the JSON messages to a path.
    pub fn titles(&self, path: &str) -> Vec<String> {
        let title = |body: &String| serde_json::from_str::<serde_json::Value>(body).unwrap()["title"].take();
        self.bodies(path).iter().map(|body| title(body).as_str().unwrap().to_owned()).collect()
    }

    /// Waits until a path has received exactly these messages.
    #[track_caller]
    pub fn wait_for(&self, path: &str, titles: &[&str]) {
        assert!(super::wait_until(|| self.titles(path) == titles), "{:#?}", self.bodies(path));
    }
}

fn answer(mut client: &TcpStream, received: &Received) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let path = head.first().and_then(|line| line.split(' ').nth(1)).ok_or(io::ErrorKind::InvalidData)?;
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let body = io::read_to_string(reader.take(length.unwrap_or(0)))?;
    if received.refuses.load(Ordering::SeqCst) {
        return client.write_all(b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\r\n");
    }
    received.requests.lock().unwrap().push((path.to_owned(), body));
    client.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
}
