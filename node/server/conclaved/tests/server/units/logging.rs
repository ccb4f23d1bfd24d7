//! The server's log levels and loggers.

use conclave_process::internal::{filter_for, logger_of};
use conclave_process::logging::{LogFormat, LogLevel, LoggingError, install};

#[test]
fn levels_parse_as_in_vault_and_sort_by_verbosity() {
    assert_eq!("WARN".parse(), Ok(LogLevel::Warn));
    assert_eq!("err".parse(), Ok(LogLevel::Error));
    assert_eq!("loud".parse::<LogLevel>(), Err(()));
    assert!(LogLevel::Error < LogLevel::Trace);
}

#[test]
fn crates_without_a_logger_use_that_of_their_layer() {
    assert_eq!(logger_of("conclave_audit::writer"), "core");
    assert_eq!(logger_of("conclave_audit::sinks::file"), "runtime");
    assert_eq!(logger_of("conclave_peer::listener"), "runtime");
}

#[test]
fn third_party_crates_stay_at_warn() {
    for level in [LogLevel::Info, LogLevel::Debug, LogLevel::Trace] {
        let filter = filter_for(level).to_string();
        assert!(filter.split(',').any(|part| part == "warn"), "{filter}");
    }
}

#[test]
fn installing_twice_is_refused_and_the_level_can_change() {
    let control = install(LogFormat::Json, LogLevel::Error).expect("nothing was installed");
    assert!(matches!(install(LogFormat::Text, LogLevel::Info), Err(LoggingError::Installed)));
    assert!(!tracing::enabled!(target: "conclave_raft", tracing::Level::DEBUG));
    control.set_level(LogLevel::Debug).expect("the subscriber lives");
    assert!(tracing::enabled!(target: "conclave_raft", tracing::Level::DEBUG));
    assert!(!tracing::enabled!(target: "h2", tracing::Level::DEBUG));
    // The other tests of this program share the subscriber.
    control.set_level(LogLevel::Error).expect("the subscriber lives");
}
