//! The `drydock-controller` binary.

use std::process::ExitCode;

use drydock_controller::app::config::{Config, ConfigError};
use drydock_controller::app::server;
use tokio::runtime::Builder;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    if rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .is_err()
    {
        tracing::debug!("a crypto provider is already installed");
    }
    let config = match Config::from_process() {
        Ok(config) => config,
        Err(ConfigError::Arguments(error)) => error.exit(),
        Err(error) => return report(&error.into()),
    };
    match start(config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report(&error),
    }
}

fn start(config: Config) -> anyhow::Result<()> {
    server::init_logging(&config.log)?;
    let controllers = Builder::new_current_thread().enable_all().build()?;
    let thread = |name| {
        Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name(name)
            .enable_all()
            .build()
    };
    let (secure_port, election) = (thread("secure-port")?, thread("election")?);
    let ended = controllers.block_on(server::run(config, secure_port.handle(), election.handle()));
    // Shut the runtimes down in the background, since dropping one would wait for DNS lookups that hang.
    controllers.shutdown_background();
    secure_port.shutdown_background();
    election.shutdown_background();
    Ok(ended?)
}

#[expect(clippy::print_stderr, reason = "logging may not be initialized yet")]
fn report(error: &anyhow::Error) -> ExitCode {
    eprintln!("drydock-controller: {error:#}");
    ExitCode::FAILURE
}
