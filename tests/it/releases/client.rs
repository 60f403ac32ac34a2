//! A client that calls the shop through a proxy without a break, and repeats no request.

use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::support::{Http, LONG, LoopbackAddress, wait_until};

const PAUSE: Duration = Duration::from_millis(10);
/// So many answers in a row show which release serves.
const ANSWERS: usize = 10;

#[derive(Default)]
struct Calls {
    /// Each begins with the number of the release that has given it.
    answers: Vec<String>,
    failures: Vec<String>,
    is_over: bool,
}

pub struct ShopClient {
    calls: Arc<Mutex<Calls>>,
    thread: Option<JoinHandle<()>>,
}

impl ShopClient {
    /// Failures count from the first answer on.
    pub fn start(proxy: LoopbackAddress, method: &'static str) -> Self {
        let http = Http::new(proxy.port(80));
        let call = move || match http.send(method, "/orders", &[("host", "shop.example")], vec![]) {
            Ok(reply) if reply.status == 200 => Ok(reply.text().trim().to_owned()),
            Ok(reply) => Err(format!("status {}: {}", reply.status, reply.text())),
            Err(error) => Err(error),
        };
        wait_until("the first answer", LONG, &call);
        let calls = Arc::new(Mutex::new(Calls::default()));
        let shared = Arc::clone(&calls);
        let thread = std::thread::spawn(move || {
            loop {
                std::thread::sleep(PAUSE);
                let result = call();
                let mut calls = shared.lock().unwrap();
                match result {
                    Ok(answer) => calls.answers.push(answer),
                    Err(failure) => calls.failures.push(failure),
                }
                if calls.is_over {
                    return;
                }
            }
        });
        Self { calls, thread: Some(thread) }
    }

    /// All answers so far. Fails the test if a request has failed.
    #[track_caller]
    pub fn answers(&self) -> Vec<String> {
        let failures = self.calls.lock().unwrap().failures.clone();
        assert!(failures.is_empty(), "requests have failed: {failures:#?}");
        self.calls.lock().unwrap().answers.clone()
    }

    /// Waits until only this release gives new answers.
    #[track_caller]
    pub fn wait_for(&self, release: u32) {
        let before = self.answers().len();
        wait_until(&format!("answers of release {release}"), LONG, || {
            let all = self.answers();
            let newest = all[before..].iter().rev();
            let count = newest.take_while(|answer| release_of(answer) == release).count();
            if count >= ANSWERS { Ok(()) } else { Err(format!("{:?}", all.last())) }
        });
    }
}

impl Drop for ShopClient {
    fn drop(&mut self) {
        self.calls.lock().unwrap().is_over = true;
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

pub fn release_of(answer: &str) -> u32 {
    answer.split(' ').next().unwrap().parse().unwrap()
}
