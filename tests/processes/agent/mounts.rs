//! Tests of how the agent removes a directory that is on an overlay file system, or that contains a mount point.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use agent_api::RemoveRequest;
use harness::mount::Mount;

use super::{Agent, root};

/// Has the agent remove `/tree` of the host with this root directory.
async fn remove_tree(root: &Path) -> Result<(), tonic::Status> {
    let mut agent = Agent::start(root).await;
    let claim = Some(agent.lock().await);
    let request = RemoveRequest { claim, path: b"/tree".to_vec().into(), tree: true };
    agent.client.remove(request).await.map(drop)
}

mod ci {
    use super::*;

    /// A host that boots from a live image or from the network has an overlay as its root, with the layers on different file systems.
    #[tokio::test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs root")]
    async fn removes_tree_on_overlay_of_two_file_systems() {
        let directory = root();
        let tmpfs = |name: &str| Mount::new(directory.path().join(name), &["-t", "tmpfs", "tmpfs"]);
        let Some(image) = tmpfs("image") else { return };
        let changes = tmpfs("changes").unwrap();
        let [upper, work] = ["upper", "work"].map(|it| changes.path().join(it));
        fs::create_dir(&upper).unwrap();
        fs::create_dir(&work).unwrap();
        let (lower, upper, work) = (image.path().display(), upper.display(), work.display());
        let options = format!("lowerdir={lower},upperdir={upper},workdir={work},xino=off");
        let arguments = ["-t", "overlay", "-o", &options, "overlay"];
        let Some(host) = Mount::new(directory.path().join("host"), &arguments) else { return };

        let tree = host.path().join("tree");
        fs::create_dir(&tree).unwrap();
        fs::write(tree.join("file"), "").unwrap();
        let device = |path: &Path| fs::metadata(path).unwrap().dev();
        assert_ne!(device(&tree), device(&tree.join("file")), "this overlay has one device number");
        remove_tree(host.path()).await.unwrap();
        assert!(!tree.exists());
    }

    #[tokio::test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs root")]
    async fn keeps_files_that_are_mounted_in_tree() {
        let host = root();
        let elsewhere = host.path().join("elsewhere");
        fs::create_dir(&elsewhere).unwrap();
        // A bind mount has the same device number as the tree around it.
        for arguments in [&["-t", "tmpfs", "tmpfs"][..], &["--bind", elsewhere.to_str().unwrap()]] {
            let Some(mount) = Mount::new(host.path().join("tree/data"), arguments) else { return };
            fs::write(mount.path().join("file"), "").unwrap();
            let refusal = remove_tree(host.path()).await.unwrap_err();
            assert!(mount.path().join("file").exists(), "a file was deleted in {arguments:?}");
            assert_eq!(refusal.message(), "another file system is mounted below /tree");
        }
    }
}
