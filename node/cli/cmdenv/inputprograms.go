package cmdenv

import (
	"slices"
	"strings"
)

// This file judges from a program's name and arguments whether it would store or run its stdin, as
// "tee /etc/motd" and "bash -s" do. fleet run sends no stdin by default, so such a command is probably
// a mistake. needsinput.go finds the commands of a script to judge.

var (
	// stdinPath matches an argument that names stdin as a file, also as in if=/dev/stdin or @/dev/stdin.
	stdinPath = OnFirstUse(`(^|[=@])(/dev/stdin|/dev/fd/0|/proc/self/fd/0)$`)

	// tarFromStdin matches arguments such as "xzf -" and "-C /srv -xz".
	tarFromStdin = OnFirstUse(`^(-C \S+ )?-?[jJpvz]*x[jJpvz]*(f ?-( |$)| -f -( |$)|( -C \S+)?$)`)

	// stdinInterpreter matches the programs that run their input if they have no operand.
	stdinInterpreter = OnFirstUse(`^((a|ba|da|k|z)?sh|python[0-9.]*|perl|ruby)$`)

	// shellMode matches shell options that do not affect where the script comes from, such as -eu.
	shellMode = OnFirstUse(`^-[elux]+$`)

	// shellStdinOption matches a shell's -s, with which it runs stdin even if it has operands.
	shellStdinOption = OnFirstUse(`^-[elux]*s[elux]*$`)

	// lineLoopOption matches the options with which perl and ruby apply their code to each line.
	lineLoopOption = OnFirstUse(`^-[alw]*[np][alw]*[eE]$`)

	// connectionOption matches the options of a database client that give it nothing to run.
	connectionOption = OnFirstUse(`^(-[dDhpPuU]|--(database|dbname|host|password|port|user))`)
)

// consumesInput reports whether a program with these arguments would store or run its stdin.
// kept is true if its output is stored or run, as in "sort >file", and false if it is only printed.
func consumesInput(program string, args []string, kept bool) bool {
	hasPrefix := func(prefix string) bool {
		return slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, prefix) })
	}

	// Assume that a program reads /dev/stdin if given that path, unless it only prints or inspects names.
	if slices.ContainsFunc(args, stdinPath().MatchString) {
		ignoresContent := []string{"echo", "printf", "ls", "readlink", "stat", "test", "["}
		return !slices.Contains(ignoresContent, program)
	}
	if filter, ok := inputFilters[program]; ok {
		return filter.consumes(args, kept)
	}

	switch program {
	case "openssl":
		return opensslReadsInput(args) && (kept || slices.Contains(args, "-out"))
	case "tar":
		return tarFromStdin().MatchString(strings.Join(args, " "))
	case "read": // -u reads another descriptor, and -t has a timeout
		return !hasPrefix("-u") && !hasPrefix("-t")
	case "xargs": // -a reads a file instead
		return !hasPrefix("-a") && !hasPrefix("--arg-file") && !hasPrefix("--version")
	case "sponge", "tee":
		return len(args) > 0 && !hasPrefix("--version") && !hasPrefix("--help")
	case "dd":
		readsStdin := !hasPrefix("if=") && !hasPrefix("count=0")
		storesOutput := kept || hasPrefix("of=")
		return readsStdin && storesOutput
	case "crontab":
		return len(args) == 0 || args[len(args)-1] == "-"
	case "perl", "ruby":
		// "perl -pe CODE" is a filter. In any other form, they are judged as interpreters below.
		if len(args) == 2 && lineLoopOption().MatchString(args[0]) {
			return kept
		}
	case "chpasswd", "iptables-restore":
		return len(args) == 0
	case "mysql", "mariadb", "psql":
		return runsSQLFromStdin(args)
	}

	return stdinInterpreter().MatchString(program) && runsStdin(program, args)
}

// runsSQLFromStdin reports whether a database client has only the arguments for connecting. Any
// other option, such as -e, may give it something else to do.
func runsSQLFromStdin(args []string) bool {
	for _, arg := range args {
		if arg == "" {
			return false // an unquoted expansion, which could be any option
		}
		if strings.HasPrefix(arg, "-") && !connectionOption().MatchString(arg) {
			return false
		}
	}
	return true
}

// runsStdin reports whether an interpreter with these arguments reads its script from stdin.
func runsStdin(program string, args []string) bool {
	args = slices.DeleteFunc(slices.Clone(args), shellMode().MatchString)
	if len(args) == 0 || args[0] == "-" {
		return true
	}
	return strings.HasSuffix(program, "sh") && shellStdinOption().MatchString(args[0])
}
