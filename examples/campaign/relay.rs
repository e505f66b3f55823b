//! Lends the relays of `consortium bench` to the campaigns that are written in Python.

use std::io;
use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use consortium_bench::Relay;

#[derive(Args)]
pub(crate) struct Arguments {
    round_trip_ms: u64,
    /// The loopback ports to forward to
    ports: Vec<u16>,
}

/// Prints the address of a relay for each port, and runs the relays until standard input ends.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let round_trip = Duration::from_millis(arguments.round_trip_ms);
    let start = |port| {
        let relay = Relay::bind().expect("a free port");
        let started = relay.forward_to(format!("{}:{port}", Ipv4Addr::LOCALHOST), round_trip);
        started.expect("a thread for the relay");
        println!("{}", relay.address());
        relay
    };
    let _relays: Vec<Relay> = arguments.ports.iter().map(start).collect();

    io::copy(&mut io::stdin(), &mut io::sink()).expect("standard input should be readable");
    ExitCode::SUCCESS
}
