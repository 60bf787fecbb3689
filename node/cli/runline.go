package cli

// "fleet run" takes its hosts from its first argument or from flags, which determines where the
// remote command starts. This file has the parts of the parser that tell these forms apart:
//
//	fleet run web1 uname -r           after a hosts argument, the command starts at the next argument
//	fleet run --all uname -r          after a flag, it starts at the first
//	fleet run web1 --document NAME    there is no remote command

import (
	"io"
	"os"
	"slices"
	"strings"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/documentcmd"
)

// runsDocument reports whether a "fleet run" command line runs a document, in which case flags
// may follow the hosts. rest holds the arguments not yet parsed.
func runsDocument(flags, rest []string) bool {
	isDocumentFlag := func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return name == "--document"
	}
	if slices.ContainsFunc(flags, isDocumentFlag) {
		return true
	}

	// If there is a remote command, a later --document belongs to it.
	if slices.Contains(rest, "--") || slices.ContainsFunc(flags, cmdenv.IsSelectionFlag) {
		return false
	}
	return slices.ContainsFunc(rest, isDocumentFlag)
}

// joinPaths joins the parameter paths of "param exec" into one argument. It runs when the
// parser reaches "--", because the action does not see "--" and could not tell where the paths
// end.
//
// The "--" is optional and may belong to the program, as in "param exec /app /usr/bin/server
// -- --port 80". So nothing is joined if the second argument is an executable file.
func (l *line) joinPaths(command []string) {
	severalPaths := len(l.rest) >= 2 && strings.HasPrefix(l.rest[1], "/")
	if l.name() != "fleet param exec" || !severalPaths || len(command) == 0 {
		return
	}

	info, err := os.Stat(l.rest[1])
	executable := err == nil && !info.IsDir() && info.Mode()&0o111 != 0
	if !executable {
		l.rest = []string{strings.Join(l.rest, documentcmd.PathSeparator)}
	}
}

// consumeRunArgument handles args[0], a positional argument of "fleet run". If no flag has selected
// hosts, it is consumed as the value of --node. Otherwise it starts the remote command.
func (l *line) consumeRunArgument(args []string) (consumed bool, err error) {
	word := args[0]
	dashes := slices.Contains(args, "--")

	switch {
	case l.hosts != "" && dashes: // fleet run web1 web2 -- uptime
		return false, cmdenv.Usagef("ambiguous argument %s before --", word).
			WithHint("if it is a host, use %s,%s; if it starts the command, put -- before it", l.hosts, word)
	case l.hosts != "": // fleet run web1 uptime
		return false, nil
	case !slices.ContainsFunc(l.flags, cmdenv.IsSelectionFlag): // fleet run web1
		if strings.TrimSpace(word) == "" {
			return false, cmdenv.Usagef("the list of hosts is empty").WithHint("check for an unset shell variable")
		}
		if userAndHosts().MatchString(word) {
			return false, cmdenv.Usagef("fleet run does not take USER@HOST").WithHint("instead of %s, use HOST --user USER", word)
		}
		l.hosts = word
		l.flags = append(l.flags, "--node="+word)
		return true, nil
	case len(args) > 1 && args[1] == "--": // fleet run --all web1 -- uptime
		return false, cmdenv.Usagef("ambiguous argument %s before --: the flags already select hosts", word).
			WithHint("if it is a host, use --node %s; if it starts the command, put -- before it", word)
	}
	return false, nil
}

// checkProgramFlags checks the words of a program that "fleet exec" gets without "--". They all belong
// to the program, but one such as --user could be meant for fleet, and would change the account.
func (l *line) checkProgramFlags(words []string) error {
	for _, word := range words {
		typed, _, _ := strings.Cut(word, "=")
		name, isLong := strings.CutPrefix(typed, "--")
		if isLong && (name == "" || cmdenv.FlagOf(l.leaf(), name) != nil) {
			return cmdenv.Usagef("%s can be meant for fleet exec or for %s", typed, words[0]).
				WithHint("put fleet's flags first, and -- before the program: fleet exec %s -- %s ...", cmdenv.ShellWord(l.rest[0]), cmdenv.ShellWord(words[0]))
		}
	}
	return nil
}

// userAndHosts matches USER@SET. In a node set, @ can only start an operand.
var userAndHosts = cmdenv.OnFirstUse(`^[a-zA-Z_][\w.-]*@[^@]+$`)

// checkRun rejects a hosts argument with no command, script or document. The user may have
// typed the command and forgotten the hosts.
func (l *line) checkRun(stdin io.Reader) error {
	suppliesCommand := func(flag string) bool {
		return strings.HasPrefix(flag, "--script=") || strings.HasPrefix(flag, "--document=")
	}
	if l.hosts == "" || l.dashes || len(l.rest) > 0 || slices.ContainsFunc(l.flags, suppliesCommand) {
		return nil
	}
	if cmdenv.IsRedirected(stdin) { // it holds the script
		return nil
	}
	return cmdenv.Usagef("%s: specify both target hosts and a command", l.hosts).
		WithHint("fleet run --all -- %s, or fleet run %s -- COMMAND; select hosts with %s", l.hosts, l.hosts, cmdenv.SelectTargetsHint)
}
