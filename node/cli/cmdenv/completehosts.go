package cmdenv

import (
	"os"
	"slices"
	"strings"
)

// OptionalUser starts the ArgsUsage of the commands that log in to a host.
const OptionalUser = "[USER@]"

// completeLogin completes the host in [USER@]HOST.
func (comp *Completer) completeLogin(typed string) Completion {
	user := typed[:strings.LastIndexByte(typed, '@')+1]
	if user != "" && !safeWord().MatchString(user) {
		return Completion{}
	}
	return HostSource.Complete(comp, typed[len(user):]).After(user)
}

// CompleteCopyPath completes a local path, or the hosts in SET:PATH. The shells complete either
// files or values, so it chooses the more likely of the two.
func CompleteCopyPath(e *Completer, typed string) Completion {
	files := Completion{Mode: modeFiles}
	switch {
	case isRemotePath(typed):
		return Completion{} // listing a host's files would take a command
	case strings.Contains(typed, "/"), slices.ContainsFunc(e.arguments, isRemotePath):
		return files
	case len(e.arguments) == 0 && startsLocalName(typed):
		return files
	}

	hosts := CommaList(HostSource.Complete)(e, typed).Values
	if len(hosts) == 0 {
		return files
	}
	for i := range hosts {
		hosts[i].Value += ":"
	}
	return Completion{Mode: ModeNoSpace, Values: hosts}
}

// isRemotePath reports whether a word has a colon before any slash, as in scp.
func isRemotePath(word string) bool {
	hosts, _, found := strings.Cut(word, ":")
	return found && !strings.Contains(hosts, "/")
}

// startsLocalName reports whether a name in the current directory starts with prefix.
func startsLocalName(prefix string) bool {
	entries, _ := os.ReadDir(".") // an unreadable directory has nothing to complete
	return slices.ContainsFunc(entries, func(entry os.DirEntry) bool { return strings.HasPrefix(entry.Name(), prefix) })
}
