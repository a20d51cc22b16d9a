//! Tests of the examples for clouds. The real providers supply only their schemas, so no test contacts a cloud.

use std::path::Path;

use harness::directory::Directory;
use harness::engine::Engine;
use harness::published::Published;

/// Validates an example and runs its tests with both engines.
fn check(example: &str, provider: &str) {
    for engine in [Engine::Terraform, Engine::Tofu] {
        let at = Directory::with_ha(engine);
        if !at.with_provider(provider) {
            return;
        }
        let example = Published::new(&at, example, Path::new(""));
        example.run("test", &[]).succeeds().prints("test.hcl... pass");
    }
}

mod soak {
    use super::*;

    #[test]
    fn checks_aws_example() {
        check("examples/aws", "hashicorp/aws");
    }

    #[test]
    fn checks_hetzner_example() {
        check("examples/hetzner", "hetznercloud/hcloud");
    }
}
