//! The rules that the simulation can take out of the code, to prove that it notices the resulting fault.

/// A rule that keeps one of Hearth's promises. [`without`] marks the code of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    ContentsAreChecked,
    ServeOnlyByTheRecord,
    RoutesSwitchTogether,
    DeletesWaitUntilKnown,
    NoticesOnTheServers,
    CutOffRouterDoesNotRead,
    Epochs,
    LateWrites,
    LateWritesAreSaved,
    OnlyAffectedKeysAreBlocked,
    MovedKeysAreHeld,
    CopyAgain,
    RestartContinues,
    LastListWins,
    GuardSparesDeadServers,
    StaleItemsAreNotCopied,
    ReloadRemembersWrites,
    FailoverDeletesAtFirstChild,
    NoRouteDropsOwnDeletes,
    TruncateFollowsChangedKeys,
    KeysAreListedAgain,
    RepeatedListChangesNothing,
    DrainLasts,
    RestartRemembersEjections,
    OneThreadWritesFiles,
    WritesGoOnWithoutCoordinator,
    NoticeNamesKeys,
    Refill,
    DeletesClaim,
    ChangesClearOtherOwners,
    SettingsTravel,
    NamesAreAskedAgain,
    RoutersAgreeOnMachines,
    RoutersShareContents,
    StrangersAreLeftAlone,
    RecordsNeverGoBack,
    WritesWaitForEarlierGets,
    WritesWaitAtTheRoot,
    WritesTakeTurns,
    MissedServersAreAnnouncedFirst,
    HiddenErrorsDelete,
    ItemsMoveBeforeWrites,
    PausesAreExcused,
    WindowsShrink,
    SecondTriesHaveABudget,
    FailoversAreMarked,
    RolesAreCleaned,
    JoiningServersGetWrites,
    ScatteredPoolsAreFenced,
    GetsWaitWhileMostAreLate,
    EmptyDisksWait,
    ClonesYield,
    MovedCoordinatorsResume,
    TermsAreFollowed,
    KnownDeletesStay,
    FormerIdsAreSaved,
    OwnerDeletesFirst,
    RestoredDirectoriesAreNoticed,
    ErrorsAreNoConfirmations,
    LastNoticeReachesTheServers,
    StartingRoutersWait,
    LosingLinesAreCleaned,
    MinoritiesStop,
    MajoritiesTakeOver,
    TakeoversCollectRecords,
    FailoverTrustsOnlySets,
    UnreadTurnsAreRenewed,
    GetsAwaitStalls,
    LastCopyStays,
    DeletedAddsFail,
    RefusedWritesAreCleanedUp,
    WritesKeepTheirOrder,
    UnparsedWritesKeepTheirOrder,
    GivenUpCommandsAreDropped,
    LateRepliesEndDeletes,
    RequestsAwaitReadLease,
    ReadLeaseNeedsHalf,
    WritesHoldFirst,
    HoldsAreValidated,
    LoneMissesAreDistrusted,
    CutOffWritesAreForgotten,
    LeaderIsRemote,
    ReplicasKeepTheirExpiry,
    AnnouncementsNeedHalf,
    AbortsAreConfirmed,
    SilentStagesAreExcluded,
    GetsAwaitStages,
    WritesRecoverStages,
    TokensAreChecked,
    RefusedStepsDeleteNothing,
}

/// Whether the simulation has taken `rule` out. Always false in a shipped program.
///
/// `rule` is a [`Rule`]. Its name as text also works.
#[inline(always)]
#[cfg(not(feature = "simulation"))]
pub const fn without(_rule: impl std::fmt::Debug + Copy) -> bool {
    false
}

/// Whether the simulation has taken `rule` out.
///
/// `rule` is a [`Rule`]. Its name as text also works.
#[cfg(feature = "simulation")]
pub fn without(rule: impl std::fmt::Debug + Copy) -> bool {
    crate::simulation::lacks_a_rule() && crate::simulation::without(format!("{rule:?}").trim_matches('"'))
}

/// Whether to check invariants that are too expensive for a shipped program. True in a simulation.
#[inline(always)]
pub fn checks_invariants() -> bool {
    #[cfg(feature = "simulation")]
    return crate::simulation::is_running();
    #[cfg(not(feature = "simulation"))]
    false
}
