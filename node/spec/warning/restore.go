package warning

import "fleet/node/fleet"

// Warnings about what a restore has left behind.
var (
	// Superseded is shown by a former voter whose identity was restored on another machine.
	Superseded = Fenced.variant("{cause}; another machine now votes as {host}",
		"do not add {host} to the quorum or remove it from the fleet; save {directory} if you need the old log, "+
			"then run on this machine: fleet uninstall --purge")

	// RestoredVoterCloned replaces Cloned and OtherCloned for a voter of a restored fleet. Their
	// remedy would have the restored machine purged, because it is the copy.
	RestoredVoterCloned = Cloned.variant("several machines are using the identity of {host} ({id}), at {addresses}; commands may not reach it",
		"run fleet status on each machine; if one reports that another machine now votes as {host}, purge only that one; "+
			"if {host} was not restored from a backup: "+fleet.ClonedRemedy)

	// BackupIncomplete is shown while the newest backup of a schedule lacks files that it should include.
	BackupIncomplete = BackupFailed.variant("backup schedule {schedule} created an incomplete backup: {cause}; {newest}", BackupFailed.Remedy)

	// ExpirationHeld is shown instead of deleting a parameter whose extension a restore may have lost.
	ExpirationHeld = define("ExpirationHeld", Problem, "An expired parameter is kept after a restore",
		"these parameters have expired, but are not deleted, because the restore or recovery may have lost an extension: {names}",
		"store each again with the right Expiration policy, or delete it: fleet param rm NAME")

	// RootKeyReplaced is shown in a fleet that was restored with a former root key.
	RootKeyReplaced = define("RootKeyReplaced", Critical, "The fleet was restored with a former root key",
		"the fleet was restored with a root key that {key} had replaced; hosts that know the newer key reject these voters",
		"stop fleet on the restored voters, and run on one of them, with the newer key: fleet quorum recover --root-key FILE --force")
)
