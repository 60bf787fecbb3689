package enrollment

// What the rules in filerules.go tell the user to do about a file that cannot be repaired.

import (
	"fmt"

	"fleet/node/identity"
)

const (
	repairHint     = "run: fleet doctor --repair"
	restoreCommand = "fleet backup restore BACKUP --identity KEY --root-key FILE"
)

func retryRepairHint(*inspection) string {
	return "check that the disk is writable and has free space, then " + repairHint
}

func restartAgentHint(*inspection) string { return "restart the agent: fleet agent --service" }

func initAgainHint(*inspection) string {
	return "the fleet has never run, so run fleet uninstall --purge --force, and create it again with fleet init"
}

func joinAgainHint(in *inspection) string {
	const join = "get a new token from fleet activation create, stop the agent if it runs, and run here: fleet join --token-file FILE"
	mayBeOnlyVoter := in.trust == nil && HasLog(in.dir.path)
	if mayBeOnlyVoter {
		return join + "; if this is the only voter, copy trust.json from another host, or " + restoreWithKeys(in)
	}
	if in.isOnlyVoter() {
		return recertifyHint(in)
	}
	return join
}

// replaceHostHint is the remedy for a lost agent key, from which the host's ID is derived.
func replaceHostHint(in *inspection) string {
	if in.isOnlyVoter() {
		return restoreWithKeys(in)
	}

	join := fmt.Sprintf("get a token from fleet activation create --replaces %s, stop the agent if it runs, and run here: "+
		"fleet join --token-file FILE", in.info.Node)
	if in.trust.HasVoter(in.info.Node) {
		return replaceVoterHint(in) + "; as soon as this host is no longer a voter, " + join
	}
	return join
}

// recertifyHint is the remedy for a voter that has its log, but has lost a key or certificate.
func recertifyHint(in *inspection) string {
	if in.isOnlyVoter() {
		return "stop the agent, and run here: fleet quorum recover --root-key FILE --force"
	}
	return replaceVoterHint(in)
}

// replaceStoreHint is the remedy for a voter that has lost its log.
func replaceStoreHint(in *inspection) string {
	if in.isOnlyVoter() {
		return fmt.Sprintf("stop the agent, move %s away, and run here: %s", in.dir.File("quorum"), restoreCommand)
	}
	return replaceVoterHint(in)
}

// ReplaceStoreHint returns the remedy that Examine gives for a voter's damaged log.
func (d *Dir) ReplaceStoreHint(name string, trust *identity.Trust) string {
	return replaceStoreHint(&inspection{dir: d, info: &Fleet{Node: d.node, NodeName: name}, trust: trust})
}

func replaceVoterHint(in *inspection) string { return ReplaceVoterHint(in.info.NodeName) }

// ReplaceVoterHint returns the remedy for one of several voters that cannot vote again as it is.
func ReplaceVoterHint(name string) string {
	return fmt.Sprintf("replace this voter, from the machine that has the root key: fleet quorum replace %s OTHER --root-key FILE; "+
		"if you have no spare host, remove it and a second voter (fleet quorum remove), then add both again (fleet quorum add); "+
		"if no majority of the voters can work, run fleet quorum recover on a healthy one", name)
}

func restoreWithKeys(in *inspection) string {
	return fmt.Sprintf("move %s away, and restore a backup that has this voter's keys: %s", in.dir.path, restoreCommand)
}

func (in *inspection) isOnlyVoter() bool {
	return in.trust != nil && len(in.trust.Voters) == 1 && in.trust.HasVoter(in.info.Node)
}
