//! The launcher that executes a service's binary. It is a separate step because only the process itself can arrange to be killed when
//! its parent dies.
#![expect(clippy::disallowed_methods, reason = "becomes another program")]

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{
    Resource, Rlimit, Signal, getppid, getrlimit, set_parent_process_death_signal, setrlimit,
    setsid,
};

use crate::options::Launch;

/// Replaces this process with the service's binary, which inherits the environment, directory, user and output. Returns only on failure.
pub(crate) fn launch(args: &Launch) -> io::Error {
    if let Err(error) = prepare(args) {
        return error;
    }
    let error = Command::new(args.command.program()).args(args.command.arguments()).exec();
    io::Error::new(
        error.kind(),
        format!("cannot run {}: {error}", args.command.program().display()),
    )
}

fn prepare(args: &Launch) -> io::Result<()> {
    // This setting survives `exec`. Changing the user would clear it, but the user was changed before this process started.
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if getppid().map(|it| it.as_raw_nonzero().get()) != Some(args.parent) {
        return Err(io::Error::other("the supervisor has exited"));
    }
    // A separate session lets the supervisor find the processes that the binary leaves behind.
    setsid()?;
    if args.open_files > 0 {
        let most = getrlimit(Resource::Nofile).maximum;
        let wanted = Some(args.open_files);
        let limit = Rlimit { current: wanted, maximum: wanted };
        if setrlimit(Resource::Nofile, limit).is_err() {
            // Only root can raise the hard limit, so raise the soft limit as far as possible.
            let current = Some(most.map_or(args.open_files, |it| it.min(args.open_files)));
            setrlimit(Resource::Nofile, Rlimit { current, maximum: most })?;
        }
    }
    Ok(())
}
