package enrollment

// This file lists everything that any release creates in a data directory, and what happens if it
// is damaged. Owns is derived from the same list, so a new file cannot go without a rule.
// docs/reference/doctor.md describes the rules for users.

import "context"

// Parts of the patterns in featureRules.
const (
	digestName     = `[0-9a-f]{64}`
	uuidName       = `[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`
	hostIDName     = `mi-[0-9a-f]{17}`
	dateName       = `\d{4}-\d\d-\d\d`
	hookScriptName = `(before|after|health)\.(sh|ps1)`

	// storeName matches a voter's Raft directory, and variants such as quorum.retired-ABCD2345.
	storeName = `quorum(\.new|\.damaged|\.retired(-[A-Z2-7]{8})?)?`

	softwarePackageDir = `packages/[0-9a-f]{16}/`
	hardeningScanPath  = `hardening/[\w.-]+`
	fetchedContentPath = `(stored/(set-)?|hardening/)` + digestName
)

// A startupRule covers a file that the agent checks before it starts. A damaged file is replaced
// with its spare (a second copy), or else rebuilt. If neither works, the user gets the remedy.
type startupRule struct {
	name string

	// check verifies the file, or its spare, at path.
	check func(in *inspection, path string) error

	// required reports whether the file must exist. If it is nil, the file is optional.
	required func(in *inspection) bool

	rebuild func(ctx context.Context, in *inspection, name string) error // nil if that is impossible
	remedy  func(in *inspection) string                                  // what the user should do if the file is not repaired
	stops   Impact                                                       // what does not work until then; by default, only a feature
}

// startupRules are applied in order, because later files are checked against earlier ones.
var startupRules = []startupRule{
	{name: "FORMAT", check: checkFormat, required: always, rebuild: rewriteFormat, remedy: retryRepairHint, stops: StopsAgent},
	{name: "fleet.json", check: checkFleet, required: always, rebuild: deriveFleet, remedy: joinAgainHint, stops: StopsAgent},

	// trust.json lists the voters, and its old versions stay validly signed. It is not fetched again
	// automatically, because a former voter could supply an old version that still lists it. The user
	// must provide a join token, which names the oldest version to accept.
	{name: "trust.json", check: checkTrust, required: always, remedy: joinAgainHint, stops: StopsAgent},
	{name: "keys/agent.key", check: checkAgentKey, required: always, remedy: replaceHostHint, stops: StopsAgent},
	{name: "peers.json", check: checkJSON, required: always, rebuild: forgetPeers, remedy: retryRepairHint},

	// The voters tell the host again that it was removed from the fleet, or from the quorum.
	{name: GoneFile, check: checkJSON, rebuild: discard, remedy: retryRepairHint},
	{name: RetiredFile, check: checkJSON, rebuild: discard, remedy: retryRepairHint},

	// Only the root key can certify a voter's keys.
	{name: "keys/quorum.key", check: checkKey, required: inQuorum, rebuild: newVoterKey, remedy: recertifyHint, stops: StopsVoting},
	{name: "keys/issuer.key", check: checkKey, required: inQuorum, rebuild: newVoterKey, remedy: recertifyHint, stops: StopsVoting},
	{name: "keys/quorum.crt", check: checkQuorumChain, required: inQuorum, remedy: recertifyHint, stops: StopsVoting},
	{name: "keys/issuer.crt", check: checkIssuerChain, required: inQuorum, remedy: recertifyHint, stops: StopsVoting},
	{name: "keys/issuer-next.key", check: checkKey, rebuild: discard, remedy: retryRepairHint},
	{name: "keys/issuer-next.crt", check: checkChain, rebuild: discard, remedy: retryRepairHint},
	{name: GenesisFile, check: checkGenesis, remedy: initAgainHint, stops: StopsAgent},

	{name: "keys/agent.crt", check: checkAgentChain, required: always, rebuild: renewAgent, remedy: joinAgainHint, stops: StopsAgent},
	{name: "journal", check: checkJournal, rebuild: discardJournal, remedy: restartAgentHint, stops: StopsAgent},

	// The agent fetches or writes these again, or works without them.
	{name: "keys/node.record", check: checkNodeRecord, rebuild: discard, remedy: retryRepairHint},
	{name: "gossip.keys", check: checkGossipKeys, rebuild: discard, remedy: retryRepairHint},
	{name: MachineFile, check: checkJSON, rebuild: discard, remedy: retryRepairHint},
	{name: "next-root.json", check: checkJSON, rebuild: discard, remedy: retryRepairHint},
	{name: "replaced.json", check: checkJSON, rebuild: discard, remedy: retryRepairHint},
	{name: "upgrade.json", check: checkJSON, rebuild: discard, remedy: retryRepairHint},
}

// A featureRule covers files that a feature reads when it needs them. There can be many, so only
// "fleet doctor" looks at them all. Exactly one of outcome and loss is set.
type featureRule struct {
	// pattern is a regular expression. A name that ends in a slash is a directory whose contents
	// all belong to fleet.
	pattern string

	check func(path string) error // nil if the content does not matter, or is checked elsewhere

	// outcome describes how the feature deals with damage by itself.
	outcome string

	// loss describes what the host forgets without the file. The user must accept that, by moving it away.
	loss string

	// disposable is set if a damaged file has no value, and the running agent notices that it was deleted.
	disposable bool
}

// Common values of featureRule.outcome.
const (
	fetchedAgain = "fleet fetches it again when it is needed"
	otherCopies  = "fleet uses the copies on other hosts"
	scratch      = "it is temporary"
)

// featureRules are searched in order, and the first match applies.
var featureRules = []featureRule{
	{pattern: `guard\.json`, check: validJSON, loss: "how to roll back an unverified file or network change"},
	{pattern: `ports\.nft`, check: validPortRules, loss: "its port rules until their associations run again"},
	{pattern: `port-owners\.json`, check: validJSON, loss: "which association set each port rule"},
	{pattern: `patch/state\.json`, check: validJSON, loss: "its patch history, its holds and any unfinished installation"},
	{pattern: `drain/holds\.json`, check: validJSON, loss: "who has taken it out of service, and the scripts that return it"},
	{pattern: `patch/published\.json`, check: validJSON, loss: "the dates of the package indexes from its peers"},
	{pattern: softwarePackageDir + `state\.json`, check: validJSON, loss: "that it installed this software package"},
	{pattern: `account-notes/` + digestName, check: checkNotBlank, loss: "an account's earlier expiry date or group, or the IDs of removed accounts"},

	{pattern: `parameters\.sealed|associations/record`, check: checkNotBlank, outcome: fetchedAgain},
	{pattern: `parameter-readers\.json`, check: validJSON, outcome: "this host no longer names the running programs that have old parameter values"},
	{pattern: `backups\.json`, check: validJSON, outcome: "the voter verifies only the backups that it creates from then on"},
	{pattern: `associations/(list|recording-policies)`, check: checkMsgpack, outcome: fetchedAgain},
	{pattern: `associations/job-[0-9a-f]{32,64}`, check: checkDigestName, outcome: fetchedAgain},
	{pattern: fetchedContentPath, check: checkNotZeroed, outcome: fetchedAgain},
	{pattern: `(blob|quorum/history)/` + digestName, check: checkDigestName, outcome: otherCopies, disposable: true},
	{pattern: `(blob|quorum/history)/pack-` + digestName, check: checkNotBlank, outcome: otherCopies, disposable: true},
	{pattern: `once-runs/` + hostIDName, check: checkMsgpack, outcome: otherCopies},
	{
		pattern: `session-index/` + dateName + `\..+`,
		check:   checkNotZeroed,
		outcome: "this voter no longer lists the sessions in it",
	},
	{
		pattern: `(recordings|session-spool)/` + uuidName + `(\.summary)?`,
		check:   checkNotZeroed,
		outcome: "this copy of the session is lost",
	},
	{
		pattern: `associations/runs-[0-9a-f]{32,64}`,
		check:   checkMsgpack,
		outcome: `the association runs again; a "once" association uses its receipt, or waits for fleet state run`,
	},
	{
		pattern: `facts/(reports|index|index-\d{6})\.db`,
		check:   checkNotZeroed,
		outcome: "the voter rebuilds it from the hosts' reports, but may lose inventory history",
	},
	{pattern: hardeningScanPath + `\.json`, check: validJSON, outcome: "the host is unknown until the next scan"},
	{pattern: hardeningScanPath + `\.(xml|arf)`, check: checkNotBlank, outcome: "the next scan replaces it"},
	{
		pattern: `secret-files/` + digestName,
		check:   checkNotZeroed,
		outcome: "diffs and the output of file checks are hidden until its file step runs again",
	},
	{
		pattern: `loaded-files/` + digestName,
		check:   checkNotBlank,
		outcome: "its file step reloads or restarts the service once more",
	},
	{pattern: spareDir + `/` + floorPrefix + `.+|associations/ran-[0-9a-f]{32}`, outcome: "only its name matters"},
	{pattern: spareDir + `/`, check: checkNotBlank, outcome: "the agent copies the original again when it starts"},
	{pattern: `quorum/audit/`, check: checkNotZeroed, outcome: "the voter repairs its audit trail from the other voters"},
	{
		pattern: `quorum/snapshots/`,
		check:   checkNotZeroed,
		outcome: "the voter uses an earlier snapshot, or reports that it cannot vote",
	},

	// See inspection.checkStore. A voter with a repaired log could forget what it acknowledged.
	{
		pattern: storeName + `/(raft\.db|store\.uuid|probe|fenced|older-copy|(audit|history|snapshots)/)`,
		outcome: "it is never repaired",
	},

	{
		pattern: `unconfirmed|patch/has-snapshot|` + hardeningScanPath + `\.running|reloads/` + digestName,
		outcome: "only its existence matters",
	},
	{pattern: softwarePackageDir, outcome: "an install step replaces a package whose scripts are damaged"},

	{pattern: `journal\.(new|size)|reserve(\.probe)?|fleet\.sock(\.apps)?|upgrade\.json\.(tmp|lock)`, outcome: scratch},
	{pattern: `reserve\.inodes/|associations/` + hookScriptName, outcome: scratch},
	{pattern: `blob/tmp-\d+-\d+|partials/` + digestName, outcome: scratch},
	{pattern: `facts/(reports|index|index-\d{6}|half|other)\.db(-wal|-shm|-journal)?`, outcome: scratch},
	{pattern: fetchedContentPath + `\.partial|stored/\.fleet-partial-[0-9a-f]{24}~`, outcome: scratch},
	{pattern: `patch/(` + hookScriptName + `|finish\.json|lock|holder|progress|waiting|patch\.reason)`, outcome: scratch},
	{pattern: `drain/(` + hookScriptName + `|lock|reboot)`, outcome: scratch},
	{pattern: `work/(local-)?[0-9a-f]{32}(/|\.restart.*|\..+/)`, outcome: scratch},
}
