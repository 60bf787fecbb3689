package warning

import "fleet/node/fleet"

// The catalogue. Events identify a warning by its code and remedy, so keep changing numbers out of the remedy.
var (
	AssociationCannotRun = define("AssociationCannotRun", Problem, "An association cannot run",
		"association {name} cannot run: {cause}", "fleet state show {name}")
	AssociationsStale = define("AssociationsStale", Problem, "The host's associations are out of date",
		"this host keeps its previous associations: {cause}", "check that this host reaches the voters, and that they agree: fleet quorum ls")
	AuditBudget = define("AuditBudget", Problem, "The audit trail has no room for old lines",
		"the audit trail on this voter has no room for lines before {date}", "raise disk-budget, of which the trail gets an eighth, or lower audit-retention")
	AuditDamaged = define("AuditDamaged", Critical, "The audit trail is damaged",
		"the audit trail on this voter is damaged, and the voter cannot repair it", "see the damage and how to clear it with: fleet audit verify")
	AuditRepaired   = AuditDamaged.variant("the audit trail on this voter was damaged; the voter repaired it and kept the evidence", AuditDamaged.Remedy)
	AuditUnwritable = define("AuditUnwritable", Critical, "The audit trail cannot be written",
		"this voter cannot write its audit trail: {cause}", "free some space, or repair the directory; the voter then adds the missing lines")
	AutomationPaused = define(fleet.WarnAutomationPaused, Problem, "Automation is paused",
		"automation is paused after a restore: associations, windows and triggers do not run, and hosts keep their cached parameters",
		"repeat the changes that were lost, then run: fleet backup resume")
	BackupFailed = define("BackupFailed", Problem, "A scheduled backup failed",
		"no backup by the schedule {schedule}: {cause}; {newest}", "{steps}")
	BackupOverdue = define("BackupOverdue", Problem, "A scheduled backup is overdue",
		BackupFailed.Text, BackupFailed.Remedy)
	CertificateExpiring = define("CertificateExpiring", Problem, "The host's certificate expires soon",
		"this host's certificate expires {date} and was not renewed", "check that this host reaches the quorum")
	ClockOff = define("ClockOff", Problem, "The host's clock is wrong",
		"{difference}", "set the clock: chronyc makestep, or timedatectl set-ntp true")
	ClocksDisagree = define(fleet.WarnClocksDisagree, Critical, "The voters' clocks disagree",
		"{differences}", "{steps}")
	CandidateClockOff = ClocksDisagree.variant("the clock of {host} is {difference} that of {voter}; the fleet accepts no commands or changes unless two running voters agree within a minute",
		fleet.ClockRemedy)
	Cloned = define(fleet.WarnCloned, Critical, "Several machines use one identity",
		"several hosts say that they are this node: they are heard from {addresses}", fleet.ClonedRemedy)
	IdleClone   = Cloned.variant("{cause}", "{steps}")
	OtherCloned = Cloned.variant("several hosts say that they are {host} ({id}): they are heard from {addresses}; nothing is delivered to them",
		fleet.ClonedRemedy)
	DefinitionsNearlyFull = define("DefinitionsNearlyFull", Problem, "Definitions are close to their size limit",
		"documents and parameters take {used} MiB of the {limit} that there are in a fleet",
		"remove what is not needed, with all its versions: fleet document rm NAME, fleet param rm NAME")
	DiskBudget = define("DiskBudget", Notice, "The disk budget is used up",
		"{count} old outputs ({size}) were given up for room since the agent started, the last {time}",
		"if they are missed, raise disk-budget, which is {budget}, or free space on the disk")
	RecordingsBudget = DiskBudget.variant("recordings of sessions take {used} of the {limit} MiB that they may",
		"raise disk-budget, of which recordings take half at most, or free space on the disk: without room no session is recorded, and none that must be begins")
	SummariesBudget = DiskBudget.variant("session summaries use {used} of {limit} MiB", "raise disk-budget, of which they can use one eighth")
	DiskFull        = define("DiskFull", Critical, "The disk is full or nearly full",
		"{cause}: new commands are refused", "free some space there; no restart is needed")
	CandidateDiskLow = DiskFull.variant("{host} is low on disk space, and a voter stops voting when its disk is full",
		"free some space; fleet status on {host} shows where")
	DiskLow = DiskFull.variant("{free} of {total} are free on the file system of {directory}",
		"free some space there: below {minimum} new commands are refused")
	VoterDiskFull = DiskFull.variant("the disk of {directory} is full; this host does not vote", "free some space there; no restart is needed")
	DormantGrants = define("DormantGrants", Problem, "Grants have no effect",
		"these grants give hosts no access, because their owners may no longer read the secrets: {grants}",
		"change the owner with: fleet param grant put PATH --owner NAME; or revoke the grant with: fleet param grant rm PATH")
	Emergency = define(fleet.WarnEmergency, Critical, "The root key opened an emergency session",
		"emergency sessions opened on this host with the root key: {count} ({pending} open or not yet reported)", "review them: fleet session ls --emergency")
	EmergencyOnOthers = Emergency.variant("the root key opened emergency sessions on {hosts}", "review them: fleet session ls --emergency")
	Fenced            = define("Fenced", Notice, "A former voter was fenced by a recovery",
		"{cause}; its old log is in {directory}",
		"make it a voter again: fleet quorum add {host} --root-key FILE; to keep it as an ordinary host, delete that directory")
	FindingsIncomplete = define("FindingsIncomplete", Problem, "Compliance findings are incomplete",
		"compliance findings are out of date: {cause}", "run fleet compliance --patches to see the cause")
	TooManyFindings = FindingsIncomplete.variant("violations beyond the limit of {limit} findings produce no events",
		"remove rules that most hosts violate or once violated")
	FleetSize = define("FleetSize", Notice, "The fleet is close to its size limit",
		"the fleet has {count} hosts; new hosts cannot join once it has {limit}", "remove unused hosts with fleet node rm, or create a second fleet")
	ForgedGossip = define("ForgedGossip", Critical, "A host sends forged gossip",
		"{host} sends gossip that no host of this fleet should: {count} packets were refused in the last minutes",
		"gossip grants nothing and commands reach every host; look who has {host}, and remove it if it is not yours any more: fleet node rm {host}")
	HostsMissWindow = define("HostsMissWindow", Problem, "Hosts keep missing a window",
		"{hosts} missed the last two runs of window {name}", "fleet window history {name}")
	Left = define("Left", Notice, "The host is no longer in the fleet",
		"{cause}", "{steps}")
	MachineChanged = define(fleet.WarnMachineChanged, Problem, "The host ran on another machine",
		"the machine ID or hardware UUID of {host} changed since it ran at {address}; if this is a clone, it becomes idle when the original returns before {time}",
		"if you moved the host here, confirm that with fleet join --rejoin; if this is a clone, run fleet uninstall --purge, then fleet join")
	MetricsNotServed = define("MetricsNotServed", Problem, "Metrics are not served",
		"{cause}", "free that address, or set another: metrics in the configuration file")
	NoQuorum = define("NoQuorum", Critical, "There is no quorum",
		"no leader: nothing can be decided now", "fleet quorum ls shows which voters do not answer; start fleet there")
	QuorumUnreachable = NoQuorum.variant("this host does not reach the quorum: it runs no new commands",
		"check that the quorum hosts run and that this host reaches their port; fleet node ls names them")
	NoSpareVoter = define("NoSpareVoter", Critical, "Losing another voter would lose the quorum",
		"{count} of {total} voters answer: one less and nothing can be decided", "bring the other voters back")
	NotificationDropped = define("NotificationDropped", Problem, "A notification dropped a message",
		"notification {name} dropped a message at {time}: {cause}", NotificationFailing.Remedy)
	NotificationFailing = define("NotificationFailing", Problem, "A notification is failing",
		"notification {name} has been failing since {time}: {cause}", "fleet notify show {name}")
	NotificationDenied = NotificationFailing.variant("notification {name} sends nothing: {cause}", NotificationFailing.Remedy)
	OneVoter           = define("OneVoter", Notice, "The fleet has one voter",
		"one voter: when {host} stops, nothing can be decided", "fleet quorum add NODE NODE --root-key FILE")
	OutputOnOneVoter = define("OutputOnOneVoter", Problem, "Command output has only one copy",
		"{count} outputs are on this voter alone, because no other took a copy: {cause}",
		"start fleet on the other voters, or free some space there: the copies are then made by themselves")
	ParametersNotServed = define("ParametersNotServed", Problem, "Applications cannot read parameters",
		"applications cannot read parameters at {address}: {cause}", "end what has that port, or name another in fleet.yaml: parameters: 127.0.0.1:PORT")
	PatchClusterIncomplete = define("PatchClusterIncomplete", Problem, "A host was patched while its cluster lacked a member",
		"{details}", "fleet patch report {command}")
	PatchFailed = define("PatchFailed", Critical, "Patching left a host out of service",
		"patching {host}: {cause}", "repair the host or use fleet patch undo, then run: fleet patch scan {host}")
	PatchRebootOverdue = define("PatchRebootOverdue", Critical, "A host has not returned from patching",
		PatchFailed.Text, "check the console of {host}; the rest of its cluster is not patched until it is back")
	PatchStalled = define("PatchStalled", Problem, "An installation hangs",
		PatchFailed.Text, "end the package's script, but not the package manager; find it with: fleet run {host} -- ps axf")
	PortClosed = define("PortClosed", Problem, "A future voter cannot be reached directly",
		"{cause}", "{steps}")
	QuorumCertificateExpiring = define("QuorumCertificateExpiring", Critical, "A voter's certificate expires soon",
		"the quorum certificate of {host} expires in {count} days", "fleet quorum renew --root-key FILE")
	QuorumCertificateExpired = QuorumCertificateExpiring.variant("the quorum certificate of {host} has expired", QuorumCertificateExpiring.Remedy)
	QuorumDiskSlow           = define("QuorumDiskSlow", Problem, "A voter's disk is slow",
		"the disk takes {duration} for each write: the quorum is as slow, and elections take longer",
		"look for what else uses this disk, or put {directory} on another")
	QuorumHostBehind = define("QuorumHostBehind", Notice, "A voter needs an upgrade",
		"{host} of the quorum knows feature level {level}, others {newest}: what needs it is not decided", "update fleet on {host}")
	QuorumStoreRefused = define(fleet.WarnQuorumStore, Critical, "A voter's store cannot be trusted",
		"{cause}; this host does not vote", "{steps}")
	OtherStoreRefused = QuorumStoreRefused.variant("{host} does not vote: its quorum store was refused",
		"fleet status on {host} says why and what to do; it runs commands as before")
	QuorumWaits = define("QuorumWaits", Problem, "A restarted voter waits for the others",
		"{host} does not vote yet: it has not heard that its store is the newest: {cause}",
		"start fleet on the other hosts of the quorum; if this one's store was emptied, {steps}")
	Recovered = define("Recovered", Problem, "A recovered fleet has fewer than three voters",
		"the fleet was restored or recovered by force, as epoch {epoch}: recent changes may be lost, and until there are three voters, one compromised host can run commands on all others",
		"fleet quorum add NODE NODE --root-key FILE")
	RefusedToSign = define("RefusedToSign", Problem, "A voter refused to sign a command",
		"{host} did not sign a ticket: {cause}", "check the clock and the log of {host}")
	RelayFailed = define("RelayFailed", Problem, "Hosts fail to relay commands",
		"commands are carried around hosts that do not pass them on: {hosts}", "see whether they are up and not overloaded")
	RelayRefused = RelayFailed.variant("commands are carried around hosts that do not pass them on: {hosts}; {count} words that they brought were refused",
		"see whether they are up and not overloaded; the program there, or of the hosts that the words are about, may be another's: fleet node rm")
	Removed = define("Removed", Critical, "The host was removed from the fleet",
		"{cause}: it runs nothing any more",
		"fleet join --token-file FILE makes this host a new node, with a new activation; stop an agent first that is not the service")
	RolloutStopped = define("RolloutStopped", Problem, "An association's rollout stopped",
		"the last change of association {name} is not in effect: {cause}", "fleet state history {name}")
	RolloutWaiting = define("RolloutWaiting", Problem, "An association's rollout cannot start",
		"the rollout of association {name} cannot start: {cause}", AssociationCannotRun.Remedy)
	RolloutLacksCanary = RolloutWaiting.variant(RolloutWaiting.Text, "bring a host online, or put the association again with other canaries")
	RootKeyOutdated    = define(fleet.WarnRootKeyOutdated, Problem, "Hosts still accept the first root key",
		"too old to follow the new root key, and still accepting the first one: {hosts}", "upgrade them: fleet upgrade --help")
	RootKeyPending = define(fleet.WarnRootKeyPending, Critical, "The root key is about to be replaced",
		"the root key was declared lost; if all voters confirm it, key {fingerprint} can replace it from {time}",
		"see who confirmed it with: fleet root-key status; if you have the root key, stop it with: fleet root-key veto --root-key FILE")
	RunbookCannotRun = define("RunbookCannotRun", Problem, "A runbook cannot run",
		"runbook {name} cannot run: {cause}", "fleet runbook show {name}")
	SessionsNotRecorded = define("SessionsNotRecorded", Problem, "Sessions may not be recorded",
		"recording policies have no effect on {hosts}: the agent needs an upgrade", "upgrade the agent: fleet upgrade --help")
	RecordingPoliciesStale = SessionsNotRecorded.variant("recording policies may be outdated on {hosts}",
		"check which policies are in effect: fleet session recording status")
	TimeAhead = define(fleet.WarnTimeAhead, Notice, "Fleet time is ahead of the clocks",
		"the fleet's time is {duration} ahead of the clock of {host}: a voter's clock was ahead once, and what was decided then stays",
		"nothing, if that clock is right: commands run, and dates of commands and activations are as much ahead; else set it (chronyc makestep)")
	TranscriptDropped = define("TranscriptDropped", Problem, "A session transcript is incomplete",
		"the transcript of session {session} is incomplete (lines dropped: {count}): {cause}", "check the syslog daemon on this host")
	TriggerRateLimited = define("TriggerRateLimited", Problem, "A runbook skipped events",
		"runbook {runbook} skipped events: {cause}", "fleet runbook history {runbook}")
	TriggerUnconfirmed = define("TriggerUnconfirmed", Problem, "An event did not start its runbook",
		"the voters could not confirm an event for runbook {runbook}: {cause}",
		"check the event with fleet event ls, and start it yourself if needed: fleet runbook run {runbook}")
	Unreported = define("Unreported", Notice, "A host left with unreported results",
		"the quorum did not accept {results} in time and records the commands as interrupted", "the output is in {directory}")
	Unstable = define(fleet.WarnUnstable, Problem, "An agent keeps restarting",
		"started again and again in the last ten minutes: {hosts}", "journalctl -u fleet on the host says why its agent ends")
	UpgradeWentBack = define("UpgradeWentBack", Problem, "An upgrade was rolled back",
		"the last upgrade of this host went back: {cause}", "fleet upgrade with a program that comes up here")
	VersionSkew = define("VersionSkew", Notice, "Hosts run different releases",
		"this host runs fleet {version}, the voters run {versions}", "{steps}")
	CandidateVersionSkew = VersionSkew.variant("{host} runs fleet {version}, but {voter} runs {other}",
		"install one release on all voters: fleet upgrade")
	VoterClockOff = define("VoterClockOff", Problem, "A voter's clock is wrong",
		"the clock of {host} is {difference} the other voters', so it cannot lead", "set the clock: chronyc makestep, or timedatectl set-ntp true")
	VoterRolledBack = define("VoterRolledBack", Critical, "A voter's store was rolled back",
		"the store of {host} is older than what it acknowledged: its word does not count", "{steps}")
	VoterStateDiffers = define("VoterStateDiffers", Critical, "A voter's state differs from the others",
		"the state of {host} differs from that of other voters at log entry {index}: what it answers and signs may be wrong",
		"restart fleet on {host}; if this comes back, {steps}")
	VoterStateUnconfirmed = define("VoterStateUnconfirmed", Problem, "A new voter's state is not confirmed",
		"{cause}, so it signs nothing", "check that it reaches all voters with fleet doctor; if it does, the leader may be compromised")
	VoterUnreachable = define("VoterUnreachable", Problem, "A voter does not answer",
		"{host} of the quorum does not answer", "start fleet on {host}, or check the network to it")
	VotersUnreachable = define("VotersUnreachable", Problem, "The host cannot reach some voters",
		"this host cannot reach {count} of {total} voters: {voters}", "check that fleet runs there, and the way to the port: fleet doctor IP:PORT")
	WindowCannotRun = define("WindowCannotRun", Problem, "A window cannot run",
		"window {name} cannot run: {cause}", "fleet window show {name}")
	WindowMissed = define("WindowMissed", Problem, "A window missed its last run",
		"window {name} missed its last run: {cause}", "run it now with: fleet window run {name}")
	WindowStuck = define("WindowStuck", Problem, "A run cannot start or continue",
		"{run}: {cause}", "check the clocks and releases of the voters: fleet quorum ls")
	WindowPostponed = WindowStuck.variant(WindowStuck.Text, "it continues by itself before its cutoff; see: fleet patch report --since 1d")
)
