//! A macro that generates a test for each engine.

/// Generates tests from functions that take a workspace. The first line names the workspace's constructor, which takes the engine and may
/// return `None` to skip the test. Each further line has a function, and its engines with their tiers: `test`, `ci` or `soak`.
///
/// The line `imports: terraform in test, tofu in soak;` generates `imports::terraform::test` and `imports::tofu::soak`.
macro_rules! for_each_engine {
    (with $workspace:ident::new; $($test:ident: $($engine:ident in $tier:ident),+;)+) => {
        $(mod $test {
            $(mod $engine {
                use super::super::{$test, $workspace};

                #[test]
                fn $tier() {
                    let engine = $crate::engines::for_each_engine!(@$engine);
                    if let Some(on) = Option::<$workspace>::from($workspace::new(engine)) {
                        $test(&on);
                    }
                }
            })+
        })+
    };
    (@terraform) => { harness::engine::Engine::Terraform };
    (@tofu) => { harness::engine::Engine::Tofu };
}
pub(crate) use for_each_engine;
