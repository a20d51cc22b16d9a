//! A host that leaves a cluster with `on_destroy = "purge"`.

use std::fs;

use harness::engine::Engine;
use harness::local_etcd::Local;

use crate::etcd::backups::ABC;
use crate::etcd::repairs::holds_the_fruit;

const PURGE: &str = "on_destroy = \"purge\"";

mod ci {
    use super::*;

    #[test]
    fn deletes_data_of_replaced_host_except_what_was_set_aside() {
        let Some(on) = &Local::new(Engine::Terraform) else { return };
        on.spec(&ABC, PURGE);
        on.apply();
        on.etcdctl("a", &["put", "fruit", "apple"]);
        let directory = on.root("c").join("var/lib/etcd");
        fs::create_dir_all(directory.join("prod.aside-7/member")).unwrap();

        on.spec(&["a", "b", "d"], PURGE);
        on.plan().prints("stop etcd on c permanently and delete its data");
        on.apply_until_clean();
        let left: Vec<_> =
            fs::read_dir(directory).unwrap().map(|it| it.unwrap().file_name()).collect();
        assert_eq!(left, ["prod.aside-7"]);
        assert_eq!(on.processes("c", "etcd"), []);
        holds_the_fruit(on, "d");
    }
}
