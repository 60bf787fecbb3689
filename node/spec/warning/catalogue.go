package warning

import "fleet/node/fleet"

// The catalog. Events identify a warning by its code and remedy, so keep changing numbers out of the remedy.
var (
	ApprovalBlocked = define("ApprovalBlocked", Problem, "A request has too few approvers",
		"request {name} cannot be approved: {cause}", "add an approver, or stop the request; see: fleet approve {name} --show")
	ApprovalLapsed = define("ApprovalLapsed", Problem, "An approval no longer counts",
		"the approval of request {name} by {person} no longer counts: {cause}", "it needs another approval: fleet approve {name}")
	AssociationCannotRun = define("AssociationCannotRun", Problem, "An association cannot run",
		"association {name} cannot run: {cause}", "fleet state show {name}")
	AssociationsStale = define("AssociationsStale", Problem, "The host's associations are out of date",
		"this host cannot update its associations and is using the previous ones: {cause}", "check that this host can reach the voters, and that they are in sync: fleet quorum ls")
	AuditBudget = define("AuditBudget", Problem, "The audit trail has no room for old lines",
		"the audit trail on this voter has no room for lines before {date}", "increase disk-budget (the audit trail can use one eighth of it), or lower audit-retention")
	AuditDamaged = define("AuditDamaged", Critical, "The audit trail is damaged",
		"the audit trail on this voter is damaged, and the voter cannot repair it", "see the damage and how to clear it with: fleet audit verify")
	AuditRepaired   = AuditDamaged.variant("the audit trail on this voter was damaged; the voter repaired it and kept the evidence", AuditDamaged.Remedy)
	AuditUnwritable = define("AuditUnwritable", Critical, "The audit trail cannot be written",
		"this voter cannot write its audit trail: {cause}", "free some space, or repair the directory; the voter then adds the missing lines")
	AutomationPaused = define(fleet.WarnAutomationPaused, Problem, "Automation is paused",
		"automation is paused after a restore: associations, windows and triggers do not run, and hosts keep their cached parameters",
		"repeat the changes that were lost, then run: fleet backup resume")
	AdvisoriesOld = define("AdvisoriesOld", Problem, "Advisory data is too old",
		"the advisory data for {releases} has passed its age limit, so newer vulnerabilities are not known",
		"import newer data with fleet cve import, or remove what no host needs: fleet cve data ls")
	BackupFailed = define("BackupFailed", Problem, "A scheduled backup failed",
		"backup schedule {schedule} did not create a backup: {cause}; {newest}", "{steps}")
	BackupOverdue = define("BackupOverdue", Problem, "A scheduled backup is overdue",
		BackupFailed.Text, BackupFailed.Remedy)
	BinaryReplaced = define("BinaryReplaced", Problem, "The installed binary is not the running one",
		"{path} was replaced or removed while the agent ran, so its next restart does not start fleet {version}",
		"to use the installed binary, restart the agent; to keep the running one, pass it to fleet upgrade")
	CalendarEnding = define("CalendarEnding", Notice, "A freeze calendar runs out",
		"freeze {name} has no periods after {time}", "store a newer calendar, or remove it: fleet freeze rm {name}")
	CertificateExpiring = define("CertificateExpiring", Problem, "The host's certificate expires soon",
		"this host's certificate expires {date} and was not renewed", "check that this host can reach the voters: fleet doctor")
	ClientCertExpiring = define("ClientCertExpiring", Problem, "The client certificate of a notification expires soon",
		"the client certificate of {type} {name} is valid only until {time}", "store {type} {name} with a newer certificate")
	ClockOff = define("ClockOff", Problem, "The host's clock is wrong",
		"{difference}", "set the clock: chronyc makestep, or timedatectl set-ntp true")
	ClocksDisagree = define(fleet.WarnClocksDisagree, Critical, "The voters' clocks disagree",
		"{differences}", "{steps}")
	CandidateClockOff = ClocksDisagree.variant("the clock of {host} is {difference} that of {voter}; the fleet accepts no commands or changes unless two running voters agree within a minute",
		fleet.ClockRemedy)
	Cloned = define(fleet.WarnCloned, Critical, "Several machines use one identity",
		"several machines are using this host's identity, at {addresses}", fleet.ClonedRemedy)
	IdleClone   = Cloned.variant("{cause}", "{steps}")
	OtherCloned = Cloned.variant("several machines are using the identity of {host} ({id}), at {addresses}; no commands are delivered to them",
		fleet.ClonedRemedy)
	DataUnwritable = define("DataUnwritable", Critical, "The data directory cannot be written",
		"this host cannot write to {directory}, so its commands fail: {cause}",
		"check the mount, permissions and quota of that directory, and the kernel log for disk errors")
	DefinitionsNearlyFull = define("DefinitionsNearlyFull", Problem, "Definitions are close to their size limit",
		"documents and parameters use {used} MiB of the fleet's {limit} MiB limit",
		"remove unused documents and parameters, with all their versions: fleet document rm NAME, fleet param rm NAME")
	DiskBudget = define("DiskBudget", Notice, "The disk budget is used up",
		"{count} old command outputs ({size}) were deleted to free space since the agent started, most recently at {time}",
		"to keep output longer, increase disk-budget (currently {budget}), or free disk space")
	RecordingsBudget = DiskBudget.variant("session recordings use {used} of {limit} MiB",
		"increase disk-budget (recordings can use half of it), or free disk space; "+
			"at the limit, sessions are not recorded, and those that require recording cannot start")
	SummariesBudget = DiskBudget.variant("session summaries use {used} of {limit} MiB", "increase disk-budget (session summaries can use one eighth of it)")
	DiskFull        = define("DiskFull", Critical, "The disk is full or nearly full",
		"{cause}: only sessions, short scripts and file collection still work", "free some space on that disk; no restart is needed")
	CandidateDiskLow = DiskFull.variant("{host} is low on disk space, and a voter stops voting when its disk is full",
		"free some space; fleet status on {host} shows where")
	DiskLow = DiskFull.variant("{free} of {total} are free on the file system of {directory}",
		"free some space on that disk: most commands are refused below {minimum}")
	InodesUsedUp  = DiskFull.variant(DiskFull.Text, "remove files from that disk, however small; no restart is needed")
	VoterDiskFull = DiskFull.variant("the disk containing {directory} is full; this host does not vote", "free some space on that disk; no restart is needed")
	DormantGrants = define("DormantGrants", Problem, "Grants have no effect",
		"grant {name} gives hosts no access: {cause}",
		"change the owner with: fleet param grant put {name} --owner NAME; or revoke the grant with: fleet param grant rm {name}")
	Emergency = define(fleet.WarnEmergency, Critical, "The root key opened an emergency session",
		"emergency sessions opened on this host with the root key: {count} ({pending} open or not yet reported)", "review them: fleet session ls --emergency")
	EmergencyOnOthers = Emergency.variant("the root key opened emergency sessions on {hosts}", "review them: fleet session ls --emergency")
	EventsHidden      = define("EventsHidden", Problem, "A notification or trigger misses events",
		"{type} {name} misses events, because its owner {owner} lost {permission}",
		"restore the permission or change the owner; to accept it, store {type} {name} with any change")
	EventsUnreadable = define("EventsUnreadable", Problem, "A notification or trigger cannot get its events",
		"{type} {name} gets no events for {part}, because its owner {owner} lacks {permission}",
		"add the permission, change the owner, or remove {part}")
	Expiring = define("Expiring", Notice, "An operator, key or token expires soon",
		"{type} {name} expires at {time}", "if {type} {name} is needed for longer, {steps}")
	Expired = Expiring.variant("{type} {name} expired at {time}", Expiring.Remedy)
	Fenced  = define("Fenced", Notice, "A former voter was fenced by a recovery",
		"{cause}; its old log is in {directory}",
		"make it a voter again: fleet quorum add {host} --root-key FILE; to keep it as an ordinary host, delete that directory")
	FindingsIncomplete = define("FindingsIncomplete", Problem, "Compliance findings are incomplete",
		"compliance findings are out of date: {cause}", "run fleet compliance --patches to see the cause")
	TooManyFindings = FindingsIncomplete.variant("violations beyond the limit of {limit} findings produce no events",
		"remove rules that most hosts violate or once violated")
	FleetSize = define("FleetSize", Notice, "The fleet is close to its size limit",
		"the fleet has {count} hosts; new hosts cannot join once it has {limit}", "remove unused hosts with fleet node rm, or create a second fleet")
	ForgedGossip = define("ForgedGossip", Critical, "A host sends forged gossip",
		"{host} is sending forged gossip: {count} packets were rejected in the last few minutes",
		"commands and permissions are not affected; check whether {host} is compromised, and if so, remove it: fleet node rm {host}")
	HostOffline = define("HostOffline", Problem, "A host is offline (only in the full check)",
		"{host} is offline", "check power and network, then run on the host: fleet doctor")
	HostTooOld = define(fleet.WarnHostTooOld, Problem, "Hosts run a release that is too old",
		"these hosts run a release before 0.6.0, and get no commands or associations: {hosts}", "upgrade them: fleet upgrade --help")
	HostsDropped = define("HostsDropped", Problem, "Standing work has lost hosts",
		"{type} {name} no longer covers {hosts}: {cause}", "restore the owner's role, change the owner, or narrow the targets of {type} {name}")
	HostsLeftOut = define("HostsLeftOut", Notice, "Standing work leaves out hosts that match",
		"{type} {name} leaves out {hosts}: {cause}", "extend the owner's role, change the owner, or narrow the targets of {type} {name}")
	HostsMissWindow = define("HostsMissWindow", Problem, "Hosts keep missing a window",
		"{hosts} missed the last two runs of window {name}", "fleet window history {name}")
	Left = define("Left", Notice, "The host is no longer in the fleet",
		"{cause}", "{steps}")
	MachineChanged = define(fleet.WarnMachineChanged, Problem, "The host ran on another machine",
		"the machine ID or hardware UUID of {host} changed since it ran at {address}; if this is a clone, it becomes idle when the original returns before {time}",
		"if you moved the host here, confirm that with fleet join --rejoin; if this is a clone, run fleet uninstall --purge, then fleet join")
	MetricsNotServed = define("MetricsNotServed", Problem, "Metrics are not served",
		"{cause}", "free that address, or change the metrics setting in the configuration file")
	NoHosts = define("NoHosts", Notice, "Standing work matches no host",
		"{type} {name} matches no host", "compare the labels of {type} {name} with: fleet node ls")
	PartHasNoHosts = NoHosts.variant("{type} {name} matches no host in {parts}", NoHosts.Remedy)
	NoQuorum       = define("NoQuorum", Critical, "There is no quorum",
		"no leader: the fleet cannot accept commands or changes", "find the unreachable voters with fleet quorum ls, and start fleet on them")
	QuorumUnreachable = NoQuorum.variant("this host cannot reach the quorum, so it runs no new commands",
		"check that the voters are running and that this host can reach their port; list them with: fleet node ls")
	NoSpareVoter = define("NoSpareVoter", Critical, "Losing another voter would lose the quorum",
		"only {count} of {total} voters are reachable: if one more fails, you cannot run commands or make changes", "bring the other voters back online")
	NotificationDropped = define("NotificationDropped", Problem, "A notification dropped a message",
		"notification {name} dropped a message at {time}: {cause}", NotificationFailing.Remedy)
	NotificationFailing = define("NotificationFailing", Problem, "A notification is failing",
		"notification {name} has been failing since {time}: {cause}", "fleet notify show {name}")
	NotificationDenied = NotificationFailing.variant("notification {name} cannot send: {cause}", NotificationFailing.Remedy)
	OneVoter           = define("OneVoter", Notice, "The fleet has one voter",
		"this fleet has one voter: if {host} fails, you cannot run commands or make changes", "add two more voters: fleet quorum add NODE NODE --root-key FILE")
	OutputOnOneVoter = define("OutputOnOneVoter", Problem, "Command output has only one copy",
		"{count} command outputs are stored only on this voter, because they could not be replicated: {cause}",
		"start fleet on the other voters, or free disk space on them; replication then resumes automatically")
	OutputsDamaged = define("OutputsDamaged", Notice, "Stored command output was damaged",
		"{count} stored command outputs on this host were damaged, and were deleted; fleet uses the copies on other hosts",
		"unless the host lost power, check its disk for errors; this warning ends after a day")
	OwnerExpiring = define("OwnerExpiring", Problem, "The owner of standing work expires soon",
		"{type} {name} stops at {time}, when its owner {owner} expires", "run fleet operator put {owner} --until DATE, or {steps}")
	ParametersNotServed = define("ParametersNotServed", Problem, "Applications cannot read parameters",
		"applications cannot read parameters at {address}: {cause}", "stop the process that uses that port, or set another port in fleet.yaml: parameters: 127.0.0.1:PORT")
	ParametersOutdated = define("ParametersOutdated", Notice, "A program still has an old parameter value",
		"programs still have old values of parameters: {programs}", "restart them; to find a program's service: systemctl status PID")
	LabelsKept = define("LabelsKept", Problem, "An association does not follow labels",
		"association {name} keeps its earlier labels and host lists, because the version that changed them has failed",
		"apply a working version, or go back to the earlier labels and version; see why it failed with: fleet state show {name}")
	ClusterHeldBack = define("ClusterHeldBack", Problem, "A failed change holds a cluster back",
		"association {name} failed on {host}, which holds its cluster back",
		"see why with: fleet state history {name} {host}; if it does not recover, store a working version that has it as the canary, or repair it and run: fleet node release {host}")
	HostDrained = define("HostDrained", Problem, "A failure keeps a host out of service",
		"{host} is out of service for {hold}", "repair the host, then run: fleet node release {host}")
	PatchFailed = define("PatchFailed", Critical, "Patching left a host out of service",
		"patching {host}: {cause}", "repair the host or use fleet patch undo, then run: fleet patch scan {host}")
	PatchRebootOverdue = define("PatchRebootOverdue", Critical, "A host has not returned from patching",
		PatchFailed.Text, "check the console of {host}; the rest of its cluster is not patched until it is back")
	PatchStalled = define("PatchStalled", Problem, "An installation hangs",
		PatchFailed.Text, "kill the package's script, but not the package manager; find it with: fleet run {host} -- ps axf")
	PausedLong = define("PausedLong", Problem, "Standing work has been paused for over a week",
		"{type} {name} has been paused since {time}", "fleet {command} resume {name}")
	DestinationUnserved = define("DestinationUnserved", Notice, "A bucket, topic or log group of the AWS API does not get the results",
		"{name}, named by {users}, {reason}", "{steps}")
	StoredWithWarning = define("StoredWithWarning", Notice, "A change through the AWS API had a warning",
		"{type} {name} was stored with a warning: {text}", "check that the AWS client's request does what you intend")
	PackageMissing = define("PackageMissing", Problem, "Standing work names a package that is not stored",
		"{type} {name} will fail: {cause}", "store the package, or change {type} {name}")
	PackageUnknown = PackageMissing.variant("{type} {name} uninstalls the package {package}, which the fleet does not know",
		"check the name in {type} {name}")
	PersonalAccountOpen = define("PersonalAccountOpen", Problem, "A personal account has more access than its sessions need",
		"cannot lock a personal account or remove its groups: {cause}", "fix the cause on this host; the agent keeps trying")
	PinOutdated = define("PinOutdated", Notice, "A pinned document has a newer default",
		"{type} {name} still uses {versions}", "to use the current versions, put or apply {type} {name} again")
	NestedPinOutdated = PinOutdated.variant("{type} {name} still uses {versions}, through runbook {runbook}",
		"to use the current versions, put or apply runbook {runbook} again, and then {type} {name}")
	PortClosed = define("PortClosed", Problem, "A future voter cannot be reached directly",
		"{cause}", "{steps}")
	QuorumDiskSlow = define("QuorumDiskSlow", Problem, "A voter's disk is slow",
		"disk writes on this voter take {duration} each, which slows down commits and leader elections",
		"check what else is using this disk, or move {directory} to a faster one")
	QuorumHostBehind = define("QuorumHostBehind", Notice, "A voter needs an upgrade",
		"quorum member {host} supports feature level {level}, but others support {newest}: features that need the newer level are unavailable", "upgrade fleet on {host}")
	QuorumStoreRefused = define(fleet.WarnQuorumStore, Critical, "A voter's store cannot be trusted",
		"{cause}; this host does not vote", "{steps}")
	OtherStoreRefused = QuorumStoreRefused.variant("{host} does not vote: its quorum store cannot be trusted",
		"run fleet status on {host} for the cause and the fix; the host still runs commands")
	QuorumWaits = define("QuorumWaits", Problem, "A restarted voter waits for the others",
		"{host} does not vote yet, because other quorum members have not confirmed that its data is up to date: {cause}",
		"start fleet on the other quorum members; if this voter's data was deleted, {steps}")
	RecordingEnded = define("RecordingEnded", Problem, "A recorded host seems to have enrolled again without recording",
		"recording policy {name} does not cover {hosts}, but covered an earlier host with the same name or address",
		"restore the labels with fleet node label, or accept it: fleet warning silence RecordingEnded {name} --until 30d --reason TEXT")
	Recovered = define("Recovered", Problem, "A recovered fleet has fewer than three voters",
		"the fleet was restored or force-recovered (epoch {epoch}): recent changes may be lost, and until there are three "+
			"voters, one compromised host can run commands on all others",
		"add voters: fleet quorum add NODE NODE --root-key FILE")
	RefusedToSign = define("RefusedToSign", Problem, "A voter refused to sign a command",
		"{host} refused to sign a command: {cause}", "check the clock and the log of {host}")
	RelayFailed = define("RelayFailed", Problem, "Hosts fail to relay commands",
		"these hosts failed to relay commands and are being bypassed: {hosts}", "check that they are online and not overloaded")
	RelayRefused = RelayFailed.variant("these hosts failed to relay commands and are being bypassed: {hosts}; {count} messages that they relayed were rejected as invalid",
		"check that they are online and not overloaded; they, or the hosts that they relayed for, may be compromised; "+
			"remove a compromised host with: fleet node rm HOST")
	Removed = define("Removed", Critical, "The host was removed from the fleet",
		"{cause}: this host no longer runs commands",
		"to join as a new node, create an activation and run: fleet join --token-file FILE; if the agent does not run as a service, stop it first")
	RolloutStopped = define("RolloutStopped", Problem, "An association's rollout stopped",
		"the last change of association {name} is not in effect: {cause}", "fleet state history {name}")
	RolloutOfRunbookFailed = RolloutStopped.variant("the last run of association {name} failed: {cause}",
		RolloutStopped.Remedy)
	RolloutWaiting = define("RolloutWaiting", Problem, "An association's rollout cannot start",
		"the rollout of association {name} cannot start: {cause}", AssociationCannotRun.Remedy)
	RolloutLacksCanary = RolloutWaiting.variant(RolloutWaiting.Text, "bring a canary host online, or update the association to use other canaries")
	RootKeyOutdated    = define(fleet.WarnRootKeyOutdated, Problem, "Hosts still accept the first root key",
		"these hosts run a release that is too old for the new root key, and still accept the original one: {hosts}", "upgrade them: fleet upgrade --help")
	RootKeyPending = define(fleet.WarnRootKeyPending, Critical, "The root key is about to be replaced",
		"the root key was declared lost; if all voters confirm the loss, key {fingerprint} can replace it after {time}",
		"see who confirmed it with: fleet root-key status; if you have the root key, stop it with: fleet root-key veto --root-key FILE")
	RunFailed = define("RunFailed", Problem, "The last run of a window or runbook went wrong (only in the full check)",
		"last run of {type} {name}: {status}", "fleet {type} history {name}")
	RunbookCannotRun = define("RunbookCannotRun", Problem, "A runbook cannot run",
		"runbook {name} cannot run: {cause}", "fleet runbook show {name}")
	ScanOld = define("ScanOld", Notice, "Patch scans are old",
		"the last patch scan is more than {count} days old on {hosts}", "run fleet patch scan --all, and schedule it: fleet state put --help")
	ScheduleEnding = define("ScheduleEnding", Problem, "A schedule runs out",
		"{type} {name} runs for the last time at {time}", "extend the schedule, or remove it: fleet {command} rm {name}")
	ScheduleEnded    = ScheduleEnding.variant("the schedule of {type} {name} has ended", ScheduleEnding.Remedy)
	SecretNotGranted = define("SecretNotGranted", Problem, "Standing work uses a secret that its hosts cannot read",
		"{type} {name} cannot run: no grant gives the secret {secret} to {hosts}", "check fleet param grant ls; add a grant with: fleet param grant put {secret} --label KEY=VALUE")
	SessionsNotRecorded = define("SessionsNotRecorded", Problem, "Sessions may not be recorded",
		"recording policies have no effect on {hosts}: the agent needs an upgrade", "upgrade the agent: fleet upgrade --help")
	RecordingPoliciesStale = SessionsNotRecorded.variant("recording policies may be outdated on {hosts}",
		"check which policies are in effect: fleet session recording status")
	SnapshotExpired = define("SnapshotExpired", Problem, "A package snapshot is too old",
		"snapshot {name} is more than {days} days old, so the hosts that use it are unknown",
		"import a newer bundle and move the label, or raise the limit: fleet snapshot set {name} --max-age DURATION")
	SnapshotExpiring = define("SnapshotExpiring", Notice, "A package snapshot is nearly too old",
		"the hosts that use snapshot {name} become unknown on {date}", "import a newer bundle, and move the label: fleet snapshot label --help")
	SnapshotMissing = define("SnapshotMissing", Problem, "Hosts name a package snapshot that does not exist",
		"{hosts} cannot be patched: there is no snapshot or snapshot label {name}", "correct the hosts' label patch-snapshot; see: fleet snapshot ls")
	Stopped = define("Stopped", Problem, "A lease, role or identity provider does not work",
		"{type} {name} does not work: {cause}", "fix the cause, or remove it: fleet {command} rm {name}")
	StoredFilesMissing = define("StoredFilesMissing", Problem, "A store host lacks its copy of stored files",
		"{host} has no complete copy of {definitions}: {cause}",
		"if no store has a file, put or import it again; otherwise repair the host, or move a snapshot: fleet snapshot set NAME --store SET")
	StoredOnce = define("StoredOnce", Notice, "Stored files have only one copy",
		"only one host stores {definitions}", "name two or more: fleet snapshot set NAME --store SET")
	SupportEnded = define("SupportEnded", Problem, "The host's operating system is no longer supported",
		"support for {release} ended on {date}, so new vulnerabilities get no updates",
		"upgrade the operating system; if you have extended support, put its end in /etc/fleet/support-end")
	SupportEnding = define("SupportEnding", Notice, "Support for the host's operating system ends soon",
		"support for {release} ends on {date}", SupportEnded.Remedy)
	SupportUnknown = define("SupportUnknown", Problem, "The host's end-of-support dates cannot be read",
		"cannot determine when support for the operating system ends: {cause}", "fix or remove /etc/fleet/support-end")
	TimeAhead = define(fleet.WarnTimeAhead, Notice, "Fleet time is ahead of the clocks",
		"fleet time is {duration} ahead of the clock of {host}, and does not catch up: "+
			"new records are dated that far ahead, and permissions that end on a date expire that much early",
		"if that host's clock is wrong, set it (chronyc makestep); "+
			"otherwise stop fleet on all voters, the leader last, and run there: fleet quorum recover --reset-time --root-key FILE --dry-run")
	TranscriptDropped = define("TranscriptDropped", Problem, "A session transcript is incomplete",
		"the transcript of session {session} is incomplete (lines dropped: {count}): {cause}", "check the syslog daemon on this host")
	TriggerRateLimited = define("TriggerRateLimited", Problem, "A runbook skipped events",
		"runbook {runbook} skipped events: {cause}", "fleet runbook history {runbook}")
	TriggerUnconfirmed = define("TriggerUnconfirmed", Problem, "An event did not start its runbook",
		"an event did not start runbook {runbook}: {cause}",
		"check the event with fleet event ls, and start it yourself if needed: fleet runbook run {runbook}")
	TrustedCAExpiring = define("TrustedCAExpiring", Problem, "The CA certificate of a notification or identity provider expires soon",
		"the CA certificate of {type} {name} is valid only until {time}", "store {type} {name} with a newer certificate")
	Unreported = define("Unreported", Notice, "A host left with unreported results",
		"the quorum did not accept {results} in time and records the commands as interrupted", "the output is in {directory}")
	Unstable = define(fleet.WarnUnstable, Problem, "An agent keeps restarting",
		"the agent restarted repeatedly in the last ten minutes on: {hosts}", "run journalctl -u fleet on the host to see why the agent exits")
	UpgradeWentBack = define("UpgradeWentBack", Problem, "An upgrade was rolled back",
		"the last upgrade of this host was rolled back: {cause}", "run fleet upgrade again with a binary that works on this host")
	VersionSkew = define("VersionSkew", Notice, "Hosts run different releases",
		"this host runs fleet {version}, the voters run {versions}", "{steps}")
	CandidateVersionSkew = VersionSkew.variant("{host} runs fleet {version}, but {voter} runs {other}",
		"install one release on all voters: fleet upgrade")
	VoterNotLinux = define("VoterNotLinux", Notice, "A new voter does not run Linux",
		"{host} does not run Linux, the only system on which voters have been tested", "use Linux hosts as voters")
	VoterClockOff = define("VoterClockOff", Problem, "A voter's clock is wrong",
		"the clock of {host} is {difference} the other voters', so it cannot lead", "set the clock: chronyc makestep, or timedatectl set-ntp true")
	VoterRolledBack = define("VoterRolledBack", Critical, "A voter's store was rolled back",
		"the data on voter {host} is older than what it acknowledged, as after a restore from a snapshot, so it does not count toward the quorum", "{steps}")
	VoterStateDiffers = define("VoterStateDiffers", Critical, "A voter's state differs from the others",
		"the state of {host} differs from that of other voters at log entry {index}: it may return or sign incorrect data",
		"restart fleet on {host}; if the warning returns, {steps}")
	VoterStateUnconfirmed = define("VoterStateUnconfirmed", Problem, "A new voter's state is not confirmed",
		"{cause}, so it does not sign commands", "run fleet doctor to check that the new voter can reach all other voters; if it can, the leader may be compromised")
	VoterUnreachable = define("VoterUnreachable", Problem, "A voter is unreachable",
		"quorum member {host} is unreachable", "start fleet on {host}, or check its network connection")
	VotersUnreachable = define("VotersUnreachable", Problem, "The host cannot reach some voters",
		"this host cannot reach {count} of {total} voters: {voters}", "check that fleet is running on those voters, and test the connection with: fleet doctor IP:PORT")
	RestoredVotersUnreachable = VotersUnreachable.variant("this host cannot reach {count} of {total} voters: {voters}",
		"check that fleet is running on those voters; if this host joined after the backup that they were restored from, run fleet uninstall --purge and join it again")
	WarningsUnknown = define("WarningsUnknown", Problem, "The fleet's warnings cannot be read",
		"the warnings of the fleet are unknown: {cause}", "fleet status")
	WindowCannotRun = define("WindowCannotRun", Problem, "A window cannot run",
		"window {name} cannot run: {cause}", "fleet window show {name}")
	WindowMissed = define("WindowMissed", Problem, "A window missed its last run",
		"window {name} missed its last run: {cause}", "run it now with: fleet window run {name}")
	WindowSkipped = define("WindowSkipped", Problem, "A window keeps being skipped",
		"window {name} skipped its last two runs: {cause}", "fleet window history {name}")
	WindowStuck = define("WindowStuck", Problem, "A run cannot start or continue",
		"{run}: {cause}", "check the clocks and releases of the voters: fleet quorum ls")
	WindowPostponed = WindowStuck.variant(WindowStuck.Text, "the run continues automatically before its cutoff; see: fleet patch report --since 1d")
)
