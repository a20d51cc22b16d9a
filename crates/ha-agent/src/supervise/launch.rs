//! Becomes the binary of a service. A step of its own, since only the process itself can tie its life to its parent's.
#![expect(clippy::disallowed_methods, reason = "becomes another program")]

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{
    Resource, Rlimit, Signal, getppid, getrlimit, set_parent_process_death_signal, setrlimit,
    setsid,
};

use crate::options::Launch;

/// Returns only when it could not be done. Environment, directory, user and output are as they are.
pub(crate) fn launch(args: &Launch) -> io::Error {
    if let Err(error) = prepare(args) {
        return error;
    }
    let error = Command::new(&args.program).args(&args.arguments).exec();
    io::Error::new(error.kind(), format!("cannot run {}: {error}", args.program.display()))
}

fn prepare(args: &Launch) -> io::Result<()> {
    // Kept by the binary. A change of the user would undo it: that has happened before.
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if getppid().map(|it| it.as_raw_nonzero().get()) != Some(args.parent) {
        return Err(io::Error::other("the supervisor is gone"));
    }
    // What the binary leaves behind is found by its session.
    setsid()?;
    if args.open_files > 0 {
        let most = getrlimit(Resource::Nofile).maximum;
        let wanted = Some(args.open_files);
        let limit = Rlimit { current: wanted, maximum: wanted };
        if setrlimit(Resource::Nofile, limit).is_err() {
            // Only root raises the hard limit.
            let current = Some(most.map_or(args.open_files, |it| it.min(args.open_files)));
            setrlimit(Resource::Nofile, Rlimit { current, maximum: most })?;
        }
    }
    Ok(())
}
