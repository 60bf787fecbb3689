package raftfsm

// This file names the rules that change the effect of an entry, with the feature level at which each
// began. Below that level, Apply behaves as the earlier releases did.
//
// Every log begins at entry.BaseLevel, and a voter replays it at each start until it has a snapshot.
// The result must match the other voters' state and audit trail exactly, so the old branch of a rule
// stays for good. TestSamples in scripts/upgrade replays the logs of each release.
//
// A check that only rejects a field or a kind of entry that its level lacks needs no name. Packages
// entry and state have a few more rules: SendCommandV1.PermissionAt, View.currentStarter,
// View.patchOwner and Txn.SetFeatures.

import "fleet/raftfsm/entry"

// The audit trail. Each line is hashed into the state, so a line keeps the form of its level.
const (
	auditTrailLevel     = entry.Level5 // accepted entries add lines
	deliveriesLevel     = entry.Level5 // each notification has a position in the trail
	auditEpochLevel     = entry.Level6 // lines name the epoch after a recovery
	auditOriginsLevel   = entry.Level6 // lines name the person and the claimed address
	auditSinksLevel     = entry.Level6 // lines describe Teams, syslog framing and client certificates
	auditDataSyncLevel  = entry.Level7 // lines describe the export of inventory to S3
	auditIssuerLevel    = entry.Level7 // lines name the issuer of a lease that has a person's name
	auditApprovalsLevel = entry.Level7 // lines describe requests for approval, and what they allowed
	auditInputLevel     = entry.Level9 // lines have the names and sizes of sealed input, instead of its ciphertext
)

// Permissions.
const (
	sessionPermissionsLevel  = entry.Level4 // StartSession allows sending and canceling sessions
	repeatedOperatorsLevel   = entry.Level4 // adding or removing an operator again succeeds
	orderedAccessLevel       = entry.Level5 // a change of permissions is stamped later than the entry before it
	confinedActivationsLevel = entry.Level5 // an activation can depend on its creator's role or lease
	withdrawnLeasesLevel     = entry.Level6 // revoking an expired lease ends the cleanup of its runs
	recordedHostsLevel       = entry.Level6 // labels cannot take a host out of a recording policy
	packageCheckLevel        = entry.Level7 // a role need not allow policy.PackageCheckParameter
	orphanedActivationsLevel = entry.Level8 // removing an operator ends their activations
)

// Personal accounts.
const (
	personalAccountsLevel = entry.Level7 // a session as +personal allocates an account
	accountNamesLevel     = entry.Level8 // a name avoids the groups of roles, and is unique unless root or a login chose it
	accountLoginsLevel    = entry.Level8 // an account keeps the login that named it
)

// Definitions and labels.
const (
	rolesLevel          = entry.Level5 // a definition of the type Role grants permissions
	signedLabelsLevel   = entry.Level5 // the request that set a label is stored as its proof
	unpinnedLevel       = entry.Level6 // a definition records the removal of its default label
	checkedDigestsLevel = entry.Level7 // the digest of a new version cannot be zero
	resumedLevel        = entry.Level8 // an association records when it was resumed
	relabeledLevel      = entry.Level8 // a change with labels marks the associations that it replaces
	signedExpiryLevel   = entry.Level8 // the voters sign the deletion of an expired parameter
)

// Commands, runs and hosts.
const (
	derivedIDsLevel        = entry.Level5 // the IDs of derived commands are reserved
	hostLimitLevel         = entry.Level5 // a fleet has at most fleet.MaxHosts hosts
	recoveredLevel         = entry.Level6 // a recovery raises the level to at least this one
	extendedDeadlinesLevel = entry.Level7 // the deadline of a command can be extended
	reasonCodesLevel       = entry.Level8 // an invocation that Apply ends has a reason code
	protectedStepsLevel    = entry.Level8 // a protected step may make changes after its run was stopped
)
