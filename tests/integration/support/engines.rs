//! Macros that generate a test for each engine.

/// Generates two tests from each function, one for each engine, such as `lifecycle::tofu::…`.
macro_rules! for_each_engine {
    ($($test:ident),+ $(,)?) => {
        mod terraform {
            $(#[test] fn $test() {
                super::$test(&super::super::workspace::Workspace::new(harness::engine::Engine::Terraform));
            })+
        }
        mod tofu {
            $(#[test] fn $test() {
                super::$test(&super::super::workspace::Workspace::new(harness::engine::Engine::Tofu));
            })+
        }
    };
}
pub(crate) use for_each_engine;

/// Generates a test for each engine from each function. The functions after `once` run only with Terraform: they take minutes, most of
/// which the hosts spend waiting for timers, regardless of the engine.
macro_rules! for_each_engine_with_etcd {
    ($($test:ident),* $(; once $($once:ident),+)? $(,)?) => {
        mod terraform {
            $crate::support::engines::tests_with_etcd![Terraform: $($test)* $($($once)+)?];
        }
        mod tofu {
            $crate::support::engines::tests_with_etcd![Tofu: $($test)*];
        }
    };
}
pub(crate) use for_each_engine_with_etcd;

macro_rules! tests_with_etcd {
    ($engine:ident: $($test:ident)*) => {
        $(#[test] fn $test() {
            if let Some(on) = harness::local_etcd::Local::new(harness::engine::Engine::$engine) { super::$test(&on); }
        })*
    };
}
pub(crate) use tests_with_etcd;
