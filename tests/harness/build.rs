//! Passes each line of `tests/tools/versions.txt` to the compiler, as the environment variable `TOOL.LABEL`.

fn main() {
    println!("cargo::rerun-if-changed=../tools/versions.txt");
    for line in include_str!("../tools/versions.txt").lines().filter(|it| !it.starts_with('#')) {
        if let [tool, label, version] = line.split_whitespace().collect::<Vec<_>>()[..] {
            println!("cargo::rustc-env={tool}.{label}={version}");
        }
    }
}
