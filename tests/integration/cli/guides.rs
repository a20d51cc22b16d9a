//! Validation of the Terraform code in the README, the guides and the examples. All code blocks of a page form one configuration.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use harness::directory::Directory;
use harness::engine::Engine;
use harness::guide::RECIPIENT;

/// Returns the page's fenced code blocks in the given language.
fn blocks(page: &str, language: &str) -> Vec<String> {
    let begin = format!("```{language}\n");
    let parts = page.split(begin.as_str()).skip(1);
    parts.map(|it| it.split_once("```\n").unwrap().0.to_owned()).collect()
}

/// Asserts that both engines accept the configuration, and that it is formatted as `fmt` would format it.
#[track_caller]
fn is_valid(repository: &Path, configuration: &str) {
    for engine in [Engine::Terraform, Engine::Tofu] {
        let at = Directory::with_ha(engine);
        at.config(configuration);
        // Makes `./modules` available, as in a clone of the repository.
        symlink(repository.join("modules"), at.path("modules")).unwrap();
        fs::write(at.path("recovery.pub"), format!("{RECIPIENT}\n")).unwrap();
        at.run(&["fmt", "-check", "-diff", "main.tf"]).succeeds();
        at.run(&["get"]).succeeds();
        at.run(&["validate"]).succeeds();
    }
}

mod ci {
    use super::*;

    #[test]
    fn validates_first_example() {
        let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
        let page = fs::read_to_string(repository.join("README.md")).unwrap();
        let [example] = &blocks(&page, "terraform")[..] else {
            panic!("expected exactly one example:\n{page}")
        };
        is_valid(repository, example);
    }

    #[test]
    fn validates_each_example() {
        let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
        for example in ["floating-ip", "local", "ssh", "stacked"] {
            let files = fs::read_dir(repository.join("examples").join(example)).unwrap();
            let files = files.map(|it| it.unwrap().path());
            let files = files.filter(|path| path.extension().is_some_and(|it| it == "tf"));
            let texts: Vec<_> = files.map(|it| fs::read_to_string(it).unwrap()).collect();
            is_valid(repository, &texts.join("\n").replace("\"../../modules/", "\"./modules/"));
        }
    }

    #[test]
    fn validates_each_guide() {
        let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
        let pages =
            fs::read_dir(repository.join("docs/guides")).unwrap().map(|it| it.unwrap().path());
        let mut checked = Vec::new();
        for page in pages {
            let text = fs::read_to_string(&page).unwrap();
            let name = page.file_stem().unwrap().to_str().unwrap().to_owned();
            assert!(text.starts_with("---\npage_title: "), "{name}: has no title");
            let configuration = blocks(&text, "terraform").join("\n");
            if configuration.is_empty() {
                continue;
            }
            is_valid(repository, &configuration);
            checked.push(name);
        }
        checked.sort();
        assert_eq!(checked, ["air-gapped", "disaster-recovery", "ssh"]);
    }
}
