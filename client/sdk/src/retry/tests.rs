use super::*;

const FAR: Duration = Duration::from_secs(3600);

fn progress(replay: Replay) -> Progress {
    Progress::new(replay, RetryLimits::default(), crate::runtime::now() + FAR, 7)
}

fn refused(code: ErrorCode) -> Failure {
    Failure::Refused { code, message: "message".into(), data: None }
}

fn unknown_session() -> Failure {
    refused(ErrorCode::SessionUnknown)
}

fn lost() -> Failure {
    Failure::Lost { message: "message".into() }
}

fn decide(progress: &mut Progress, failure: &Failure) -> Verdict {
    progress.after(failure, 3, crate::runtime::now())
}

fn is_retried(verdict: &Verdict) -> bool {
    matches!(verdict, Verdict::Again(_))
}

fn outcome_unknown() -> Verdict {
    Verdict::Stop(Error::OutcomeUnknown { message: "message".into() })
}

#[test]
fn each_code_is_retried_as_the_table_says() {
    for code in ErrorCode::ALL {
        for replay in [Replay::Free, Replay::Tagged, Replay::Once] {
            let expected = match code.retry() {
                Retry::Never => false,
                Retry::Safe => true,
                Retry::WithRequestId => replay != Replay::Once,
            };
            let verdict = decide(&mut progress(replay), &refused(code));
            assert_eq!(is_retried(&verdict), expected, "{code:?} {replay:?}");
        }
    }
}

#[test]
fn a_lost_response_is_final_only_if_a_retry_is_unsafe() {
    assert!(is_retried(&decide(&mut progress(Replay::Free), &lost())));
    assert!(is_retried(&decide(&mut progress(Replay::Tagged), &lost())));
    assert_eq!(decide(&mut progress(Replay::Once), &lost()), outcome_unknown());
}

#[test]
fn a_denial_after_a_lost_response_is_an_unknown_outcome() {
    let mut first = progress(Replay::Tagged);
    let denied = refused(ErrorCode::PermissionDenied);
    let verdict = decide(&mut first, &denied);
    assert!(matches!(verdict, Verdict::Stop(Error::Refused { .. })), "nothing ran");

    let mut second = progress(Replay::Tagged);
    assert!(is_retried(&decide(&mut second, &lost())));
    assert_eq!(decide(&mut second, &denied), outcome_unknown());

    let mut judged = progress(Replay::Tagged);
    assert!(is_retried(&decide(&mut judged, &lost())));
    let verdict = decide(&mut judged, &refused(ErrorCode::CasMismatch));
    assert!(matches!(verdict, Verdict::Stop(Error::Refused { .. })), "it went through the log");
}

#[test]
fn an_unsent_request_is_always_retried() {
    let failure = Failure::NotSent { message: "message".into() };
    for replay in [Replay::Free, Replay::Tagged, Replay::Once] {
        let mut progress = progress(replay);
        assert!(is_retried(&decide(&mut progress, &failure)));
        assert!(!progress.may_have_run());
    }
}

#[test]
fn an_unknown_session_is_replaced_only_before_anything_may_have_run() {
    let mut fresh = progress(Replay::Tagged);
    assert_eq!(decide(&mut fresh, &unknown_session()), Verdict::NewSession);

    let mut after_refusal = progress(Replay::Tagged);
    assert!(is_retried(&decide(&mut after_refusal, &refused(ErrorCode::NoLeader))));
    assert_eq!(decide(&mut after_refusal, &unknown_session()), Verdict::NewSession);

    let mut after_loss = progress(Replay::Tagged);
    assert!(is_retried(&decide(&mut after_loss, &lost())));
    assert_eq!(decide(&mut after_loss, &unknown_session()), outcome_unknown());
}

#[test]
fn session_replacements_are_limited() {
    let mut progress = progress(Replay::Tagged);
    for _ in 0..NEW_SESSIONS_MAX {
        assert_eq!(decide(&mut progress, &unknown_session()), Verdict::NewSession);
    }
    assert_eq!(decide(&mut progress, &unknown_session()), outcome_unknown());
}

#[test]
fn internal_errors_are_limited_but_unknown_outcomes_are_not() {
    let mut tagged = progress(Replay::Tagged);
    for _ in 0..10 * INTERNAL_ERRORS_MAX {
        assert!(is_retried(&decide(&mut tagged, &refused(ErrorCode::OutcomeUnknown))));
    }
    for _ in 1..INTERNAL_ERRORS_MAX {
        assert!(is_retried(&decide(&mut tagged, &refused(ErrorCode::Internal))));
    }
    let verdict = decide(&mut tagged, &refused(ErrorCode::Internal));
    let code = ErrorCode::Internal;
    assert_eq!(
        verdict,
        Verdict::Stop(Error::Refused { code, message: "message".into(), data: None })
    );
}

#[test]
fn a_write_that_may_have_run_is_not_reported_as_refused() {
    let limits = RetryLimits { attempts_max: 2, ..RetryLimits::default() };
    let deadline = crate::runtime::now() + FAR;
    let mut progress = Progress::new(Replay::Tagged, limits, deadline, 7);
    assert!(is_retried(&decide(&mut progress, &lost())));
    assert_eq!(decide(&mut progress, &refused(ErrorCode::NoLeader)), outcome_unknown());

    let mut progress = Progress::new(Replay::Tagged, limits, deadline, 7);
    assert!(is_retried(&decide(&mut progress, &refused(ErrorCode::Busy))));
    let verdict = decide(&mut progress, &refused(ErrorCode::NoLeader));
    let code = ErrorCode::NoLeader;
    assert_eq!(
        verdict,
        Verdict::Stop(Error::Refused { code, message: "message".into(), data: None })
    );
}

#[test]
fn no_pause_reaches_beyond_the_deadline() {
    let deadline = crate::runtime::now() + Duration::from_millis(1);
    let mut progress = Progress::new(Replay::Free, RetryLimits::default(), deadline, 7);
    let verdict = decide(&mut progress, &lost());
    assert!(matches!(verdict, Verdict::Stop(Error::Unreachable { attempts: 1, .. })));
}

#[test]
fn a_sealed_cluster_is_reported_after_two_rounds() {
    let mut progress = progress(Replay::Free);
    let mut attempts = 1;
    while is_retried(&decide(&mut progress, &refused(ErrorCode::Sealed))) {
        attempts += 1;
    }
    assert_eq!(attempts, 3 * SEALED_ROUNDS_MAX, "each of three nodes was tried twice");
}

#[test]
fn backoff_doubles_up_to_the_maximum_with_at_most_half_jitter() {
    let longest = Duration::from_millis(100);
    let mut pause = Backoff::seeded(Duration::from_millis(10), longest, 7);
    for full_ms in [10, 20, 40, 80, 100, 100] {
        let full = Duration::from_millis(full_ms);
        let taken = pause.next_delay();
        assert!(full / 2 <= taken && taken <= full, "{taken:?} of {full:?}");
    }
}

#[test]
fn a_status_without_an_error_code_is_classified_by_its_grpc_code() {
    let lost = Failure::from(Status::unavailable("gone"));
    assert_eq!(lost, Failure::Lost { message: "gone".into() });
    let foreign = Failure::from(Status::unimplemented("no such service"));
    assert!(
        matches!(foreign, Failure::Refused { code: ErrorCode::UnsupportedOperation, .. }),
        "{foreign:?}"
    );
    let mut numbered = Status::unavailable("no leader");
    numbered.metadata_mut().insert(ErrorCode::METADATA_KEY, "12".parse().expect("a number"));
    assert!(matches!(Failure::from(numbered), Failure::Refused { code: ErrorCode::NoLeader, .. }));
}

#[test]
fn a_nodes_error_takes_precedence_over_a_later_connection_failure() {
    let limits = RetryLimits { attempts_max: 3, ..RetryLimits::default() };
    let deadline = crate::runtime::now() + FAR;
    let gone = Failure::NotSent { message: "gone".into() };
    let mut progress = Progress::new(Replay::Free, limits, deadline, 7);
    let (code, data) = (ErrorCode::Unavailable, Some(ErrorData(ErrorCode::JOIN_LATER.into())));
    let refusal = Failure::Refused { code, message: "message".into(), data: data.clone() };
    assert!(is_retried(&decide(&mut progress, &refusal)));
    assert!(is_retried(&decide(&mut progress, &gone)));
    let expected = Verdict::Stop(Error::Refused { code, message: "message".into(), data });
    assert_eq!(decide(&mut progress, &gone), expected);
}

#[test]
fn a_cause_is_named_once() {
    let cause = || std::io::Error::other("broken pipe");
    let status = Status::from_error(Box::new(cause()));
    let message = describe(&status);
    assert_eq!(message.matches("broken pipe").count(), 1, "{message}");
    let mut status = Status::unavailable("transport error");
    status.set_source(std::sync::Arc::new(cause()));
    assert_eq!(describe(&status), "transport error: broken pipe");
}

fn verdicts(failure: &Failure, nodes: usize) -> [bool; 3] {
    let now = crate::runtime::now();
    let deadline = now + Duration::from_secs(30);
    let mut progress = Progress::new(Replay::Free, RetryLimits::default(), deadline, 1);
    [(); 3].map(|()| matches!(progress.after(failure, nodes, now), Verdict::Again(_)))
}

#[test]
fn a_full_session_limit_is_reported_early_so_that_the_write_can_go_without_an_id() {
    let data = Some(ErrorData(SESSION_LIMIT.into()));
    let full = Failure::Refused { code: ErrorCode::Busy, message: "full".into(), data };
    assert_eq!(verdicts(&full, 3), [true, true, false]);
}

#[test]
fn a_permanent_connection_failure_is_tried_once_per_node() {
    let rejected = Failure::Rejected { message: "untrusted".into() };
    assert_eq!(verdicts(&rejected, 1), [false; 3]);
    assert_eq!(verdicts(&rejected, 3), [true, true, false]);
}
