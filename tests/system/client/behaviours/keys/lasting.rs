//! All clients stay connected while certificates and members change, also behind nginx.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

use super::{failure_at, found, sign_up};
use crate::access::keys::{command, configure, start_all, url};
use crate::client::calls::{events, put, read, write};
use crate::client::drivers::{self, NAMES};
use crate::client::scene::Scene;
use crate::support::{Place, Running};

fn with_all_clients(place: &Place, test: impl FnOnce(&mut [Scene<'_>])) {
    let mut drivers = NAMES.map(|name| (name, drivers::start(place, name).expect(name)));
    let scenes = drivers
        .iter_mut()
        .map(|(name, driver)| Scene::new(place, name, &mut **driver));
    test(&mut Vec::from_iter(scenes));
}

fn write_and_read(scenes: &mut [Scene<'_>], value: &str) {
    for scene in scenes {
        let key = scene.key(value);
        scene.ok(&put(&key, value));
        assert_eq!(scene.ok(&read("get", &key)), value, "{key}");
        assert_eq!(scene.ok(&events(0, 1, &key))[0]["code"], 0, "{key}");
    }
}

fn free_ports() -> [u16; 2] {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    listeners.map(|it| it.local_addr().expect("an address").port())
}

/// Starts nginx with a new certificate and the `location` block of the manual.
fn start_nginx(place: &Place, port: u16) -> Running {
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("generated");
    place.write("proxy.key", own.signing_key.serialize_pem());
    place.write("proxy.crt", own.cert.pem());
    let manual = include_str!("../../../../../docs/operate/access.md");
    let location = manual.split("```").find_map(|it| it.strip_prefix("nginx"));
    let member = url(place, "alice").replace("https://", "");
    let location = location
        .expect("an example")
        .replace("127.0.0.1:7200", &member);
    let buffers = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let buffers = buffers
        .map(|it| format!("{it}_temp_path buffers;"))
        .concat();
    let settings = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; \
         {buffers} server {{ listen 127.0.0.1:{port} ssl; ssl_certificate proxy.crt; \
         ssl_certificate_key proxy.key; {location} }} }}"
    );
    place.write("nginx.conf", settings);
    let mut nginx = Command::new("nginx");
    nginx
        .args(["-e", "nginx.log", "-c", "nginx.conf", "-p"])
        .arg(place.path(""));
    let nginx = Running(nginx.spawn().expect("`./test --long` installs nginx"));
    place.until("nginx", || TcpStream::connect(("127.0.0.1", port)).ok());
    nginx
}

#[test]
#[ignore = "long: needs nginx"]
fn clients_reach_a_member_behind_nginx_and_follow_its_new_certificate() {
    let (place, [port, _]) = (found("alice"), free_ports());
    let proxy = format!("https://localhost:{port}/ledger");
    let nginx = start_nginx(&place, port);
    let settings = format!("api_url = '{proxy}'\napi_proxy_certificate = '../../proxy.crt'");
    configure(&place, "alice", &settings);
    let member = start_all(&place, "alice");
    let status = format!("status --api {proxy} --dir ledger/alice");
    let succeeds = |line: &str| place.run(line).status.success();
    with_all_clients(&place, |scenes| {
        for scene in &mut *scenes {
            sign_up(scene, "alice");
            scene.connect_only_to(proxy.clone());
        }
        write_and_read(scenes, "first");
        drop(nginx);
        let _nginx = start_nginx(&place, port);
        place.until("the new certificate", || succeeds(&status).then_some(()));
        write_and_read(scenes, "renewed");

        drop(member);
        let path = place.path("ledger/alice/member.toml");
        let settings = fs::read_to_string(&path).expect("settings");
        fs::write(path, settings.replace("../../proxy.crt", "ca")).expect("written");
        let _member = start_all(&place, "alice");
        assert!(succeeds(&format!("{status} --ca proxy.crt")));
        for scene in scenes {
            let failure = failure_at(scene, &proxy);
            assert!(failure.contains("certificate"), "{failure}");
        }
    });
}

/// Admits `name` with the votes of `members`, through the API of the first of them.
fn admit(place: &Place, name: &str, members: &[&str]) -> Running {
    let [p2p, api] = free_ports();
    let generate = format!("key generate --name {name} --address 127.0.0.1:{p2p} --api-port {api}");
    place.write("new.json", command(place, &generate, name));
    for member in members {
        command(place, "member invite new.json", member);
    }
    let join = format!(
        "member join --genesis ledger/genesis.json --api {}",
        url(place, members[0])
    );
    command(place, &join, name);
    let running = start_all(place, name).remove(0);
    command(place, &join, name);
    running
}

/// Waits until each client asks exactly the members in `names`, which shows in their denials.
fn until_all_ask(scenes: &mut [Scene<'_>], names: &[&str]) {
    let place = scenes[0].place;
    let urls = Vec::from_iter(names.iter().map(|name| url(place, name)));
    // The clients look for changes once a minute, so they must all be in use at the same time.
    place.until("the clients' lists", || {
        let is_current = |scene: &mut Scene<'_>| {
            let reply = scene.call(&read("get", "hr/1"));
            let message = reply["message"].as_str().expect("a denial");
            message.contains("has only read:") && urls.iter().all(|url| message.contains(url))
        };
        let current = Vec::from_iter(scenes.iter_mut().map(is_current));
        current.iter().all(|it| *it).then_some(())
    });
}

#[test]
#[ignore = "long: waits for the clients' periodic surveys"]
fn clients_follow_a_ledger_that_grows_and_shrinks() {
    let mut names = vec!["alice"];
    let place = found("alice");
    let mut running = start_all(&place, "alice");
    with_all_clients(&place, |scenes| {
        for scene in &mut *scenes {
            sign_up(scene, "alice");
            scene.connect_only_to(url(&place, "alice"));
        }
        for newcomer in ["bob", "carol", "dave"] {
            running.push(admit(&place, newcomer, &names));
            names.push(newcomer);
        }
        until_all_ask(scenes, &names);
        write_and_read(scenes, "four");
        for leaver in ["dave", "carol", "bob"] {
            command(&place, "member leave", leaver);
            running.pop();
        }
        // A dry run has no proof, so a client that still counted four would need a second member.
        for scene in &mut *scenes {
            let call = write("dry_run", &scene.key("dry"), "1");
            place.until("a dry run", || scene.call(&call).get("ok").cloned());
        }
        write_and_read(scenes, "one");
    });
}

#[test]
#[ignore = "long: replaces every member"]
fn clients_outlive_all_the_members_that_they_first_knew() {
    let mut names = vec!["alice", "bob", "carol", "dave"];
    let place = found(&names.join(","));
    let mut running = start_all(&place, &names.join(","));
    running.push(admit(&place, "erin", &names));
    names.push("erin");
    with_all_clients(&place, |scenes| {
        for scene in &mut *scenes {
            sign_up(scene, "erin");
            scene.connect_only_to(url(&place, "alice"));
        }
        for newcomer in ["fay", "gus", "hal", "ivy"] {
            command(&place, "member leave", names.remove(0));
            running.remove(0);
            running.push(admit(&place, newcomer, &names));
            names.push(newcomer);
            // Each command is a new client, which needs an address that still works.
            for scene in scenes.iter_mut().filter(|it| it.is_command_line()) {
                scene.connect_only_to(url(&place, newcomer));
            }
            write_and_read(scenes, newcomer);
        }
        command(&place, "member identity", "erin");
        write_and_read(scenes, "new-identity");
        running.remove(0);
        write_and_read(scenes, "without-erin");
        for scene in &mut *scenes {
            scene.connect_only_to(url(&place, "gus"));
        }
        write_and_read(scenes, "no-founder");
    });
}

#[test]
#[ignore = "long: waits until a job has missed its member"]
fn a_job_finds_its_member_again_although_a_newcomer_joined_before_the_outage() {
    let names = ["alice", "bob", "carol", "dave"];
    let place = &found(&names.join(","));
    let mut running = start_all(place, &names.join(","));
    command(place, "client add erp --may read", "alice");
    let line = format!(
        "deliver erp --key erp --genesis ledger/genesis.json --api {} -- /bin/cat",
        url(place, "alice")
    );
    let mut deliver = place.program(&line);
    deliver.stderr(fs::File::create(place.path("erp.log")).expect("a file"));
    let _job = Running(deliver.stdout(Stdio::null()).spawn().expect("it starts"));
    let report = place.path("ledger/alice/databases/deliver-erp.json");
    place.until("the first report", || report.exists().then_some(()));

    running.push(admit(place, "erin", &names));
    drop(running.remove(0));
    fs::remove_file(&report).expect("it exists");
    place.until("the job's note", || {
        let log = place.read("erp.log");
        log.contains("cannot report").then_some(())
    });
    let _alice = place.start("ledger/alice");
    place.until("another report", || report.exists().then_some(()));
}
