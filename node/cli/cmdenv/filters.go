package cmdenv

// This file describes the arguments of common programs, far enough to tell whether they read stdin.
// The value of an unlisted option counts as a file, so the command is allowed to run.

import (
	"slices"
	"strings"
)

// programUsage describes a program's arguments. Options in a list are separated by spaces.
type programUsage struct {
	leading int    // the number of operands before the files, or before the wrapped command
	valued  string // options that take a value
	paired  string // options that take two values
	script  string // options whose value replaces the leading operand
	output  string // options whose value is an output file
	noInput string // options with which stdin is not read

	idleScript func(string) bool // reports whether a leading operand may finish without input
}

var (
	awkUsage        = programUsage{leading: 1, valued: "-F -v", noInput: "-f --file -W -V", idleScript: hasOnlyBeginRule}
	compressorUsage = programUsage{valued: "-S -T", output: "-o", noInput: "-V -h -L"}
	grepUsage       = programUsage{
		leading: 1,
		valued:  "-A -B -C -m",
		script:  "-e -f --regexp --file",
		noInput: "-r -R -V --recursive --dereference-recursive",
	}
)

// inputFilters lists the programs that read stdin unless they are given a file.
var inputFilters = map[string]programUsage{
	"awk":       awkUsage,
	"base64":    {valued: "-w", output: "-o", noInput: "--input"},
	"bunzip2":   compressorUsage,
	"bzip2":     compressorUsage,
	"cat":       {},
	"cut":       {valued: "-b -c -d -f"},
	"dos2unix":  {},
	"egrep":     grepUsage,
	"envsubst":  {leading: 1, noInput: "-v -V --variables"},
	"fgrep":     grepUsage,
	"gawk":      awkUsage,
	"grep":      grepUsage,
	"gunzip":    compressorUsage,
	"gzip":      compressorUsage,
	"head":      {valued: "-c -n"},
	"iconv":     {valued: "-f -t", output: "-o", noInput: "-l --list"},
	"jq":        {leading: 1, valued: "--indent", paired: "--arg --argjson", noInput: "-n -V --null-input"},
	"mawk":      awkUsage,
	"md5sum":    {},
	"nl":        {},
	"rev":       {},
	"sed":       {leading: 1, script: "-e -f --expression --file", noInput: "-i --in-place"},
	"sha256sum": {},
	"sort":      {valued: "-k -S -t -T", output: "-o --output"},
	"tac":       {},
	"tail":      {valued: "-c -n"},
	"tr":        {leading: 2},
	"uniq":      {valued: "-f -s -w"},
	"unxz":      compressorUsage,
	"wc":        {},
	"xxd":       {},
	"xz":        compressorUsage,
	"zcat":      compressorUsage,
	"zstd":      compressorUsage,
}

// inputWrappers lists the programs that pass their stdin to the command in their arguments.
var inputWrappers = map[string]programUsage{
	"command": {noInput: "-v -V"},
	"doas":    {valued: "-u"},
	"env":     {valued: "-C -u"},
	"exec":    {},
	"nice":    {valued: "-n"},
	"nohup":   {},
	"sudo":    {valued: "-D -g -p -u --group --user", noInput: "-l --list"},
	"timeout": {leading: 1, valued: "-k -s"},
}

func hasOnlyBeginRule(script string) bool {
	// A rule after the BEGIN block reads input.
	return strings.Contains(script, "BEGIN") && !awkLaterRule().MatchString(script)
}

// awkLaterRule matches a BEGIN block without nested braces that is followed by the start of another rule.
var awkLaterRule = OnFirstUse(`^\s*BEGIN\s*\{[^{}]*\}[\s;]*([{/$1!]|NR|NF|END)`)

// listsAny reports whether one of options is in a space-separated list.
func listsAny(list string, options ...string) bool {
	return slices.ContainsFunc(strings.Fields(list), func(option string) bool { return slices.Contains(options, option) })
}

// cutOptions returns the options in args[0], and the arguments after their values.
func (u programUsage) cutOptions(args []string) (options, rest []string) {
	valued := u.valued + " " + u.script + " " + u.output
	word := args[0]
	used := 1

	if strings.HasPrefix(word, "--") {
		name, _, attached := strings.Cut(word, "=")
		switch {
		case listsAny(u.paired, name):
			used += 2
		case listsAny(valued, name) && !attached:
			used++
		}
		return []string{name}, args[min(used, len(args)):]
	}

	// Short options can be combined, as in -rn. The first one that takes a value ends the group.
	for i := 1; i < len(word); i++ {
		name := "-" + word[i:i+1]
		options = append(options, name)
		if listsAny(valued, name) {
			if i == len(word)-1 { // otherwise the rest of the word is the value
				used++
			}
			break
		}
	}
	return options, args[min(used, len(args)):]
}

// consumes reports whether a filter reads stdin, and its result is stored or run. kept is set if
// that is true of its stdout. An empty argument stands for an expansion; see argumentText.
func (u programUsage) consumes(args []string, kept bool) bool {
	var options, operands []string
	for len(args) > 0 {
		if args[0] == "-" || !strings.HasPrefix(args[0], "-") {
			operands = append(operands, args[0])
			args = args[1:]
			continue
		}
		found, rest := u.cutOptions(args)
		options = append(options, found...)
		args = rest
	}

	switch {
	case !kept && !listsAny(u.output, options...):
		return false
	case listsAny(u.noInput+" --help --version --files0-from", options...):
		return false
	case slices.Contains(operands, ""): // it may expand to a file
		return false
	case u.idleScript != nil && slices.ContainsFunc(operands, u.idleScript):
		return false
	}

	files := operands
	if !listsAny(u.script, options...) {
		files = operands[min(u.leading, len(operands)):]
	}
	return len(files) == 0 || slices.Contains(files, "-")
}

// wrappedCommand returns the command that a wrapper runs, if any.
func (u programUsage) wrappedCommand(args []string) []string {
	for len(args) > 0 && strings.HasPrefix(args[0], "-") {
		options, rest := u.cutOptions(args)
		if listsAny(u.noInput, options...) {
			return nil
		}
		args = rest
	}
	for len(args) > 0 && strings.Contains(args[0], "=") { // an environment variable
		args = args[1:]
	}
	return args[min(u.leading, len(args)):]
}

func opensslReadsInput(args []string) bool {
	if len(args) == 0 || slices.Contains(args, "") || listsAny("-in -new -help -list -ciphers -P", args...) {
		return false
	}
	return listsAny("base64 crl ec enc pkcs8 pkey rsa x509", args[0]) || strings.HasPrefix(args[0], "aes")
}
