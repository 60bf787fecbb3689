package cmdenv

// "fleet run" does not forward stdin by default, so "sort >file" would empty the file on each host.
// To catch that mistake, this file describes the arguments of common programs, far enough to tell
// whether they read stdin. Most do unless they are given a file:
//
//	grep -m 1 error        reads stdin: 1 is the value of -m, and "error" is the leading operand
//	grep -m 1 error log    does not: log is a file
//	grep -e error log      does not: -e replaces the leading operand, so log is still a file
//
// The lists need not be complete. The value of an unlisted option counts as a file, so the command
// is allowed to run.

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

// hasOnlyBeginRule reports whether an awk script may finish without input, as 'BEGIN { print 1 }'
// does. Any rule after the BEGIN block reads input.
func hasOnlyBeginRule(script string) bool {
	return strings.Contains(script, "BEGIN") && !awkLaterRule().MatchString(script)
}

// awkLaterRule matches a BEGIN block without nested braces that is followed by the start of another rule.
var awkLaterRule = OnFirstUse(`^\s*BEGIN\s*\{[^{}]*\}[\s;]*([{/$1!]|NR|NF|END)`)

// listsAny reports whether one of options is in a space-separated list.
func listsAny(list string, options ...string) bool {
	return slices.ContainsFunc(strings.Fields(list), func(option string) bool { return slices.Contains(options, option) })
}

// cutOptions returns the options in args[0], and the arguments after their values. For grep, it
// splits "-im 1 error" into the options -i and -m, and the rest "error".
func (u programUsage) cutOptions(args []string) (options, rest []string) {
	valued := u.valued + " " + u.script + " " + u.output
	word := args[0]
	used := 1 // arguments consumed: the word itself, and any separate values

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

// splitArguments separates the names of options from operands, and drops the options' values.
func (u programUsage) splitArguments(args []string) (options, operands []string) {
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
	return options, operands
}

// consumes reports whether a filter reads stdin, and its result is stored or run. stdoutKept is set if
// its stdout is stored or run. An empty argument stands for an expansion such as $FILE; see argumentText.
func (u programUsage) consumes(args []string, stdoutKept bool) bool {
	options, operands := u.splitArguments(args)

	switch {
	case !stdoutKept && !listsAny(u.output, options...): // the result is only printed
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

// opensslReadsInput reports whether openssl acts as a filter, as in "openssl x509 -text". Its
// options are words with one dash, which programUsage cannot describe.
func opensslReadsInput(args []string) bool {
	const (
		noInputOptions = "-in -new -help -list -ciphers -P"
		filterCommands = "base64 crl ec enc pkcs8 pkey rsa x509"
	)

	hasExpansion := slices.Contains(args, "")
	if len(args) == 0 || hasExpansion || listsAny(noInputOptions, args...) {
		return false
	}
	isCipher := strings.HasPrefix(args[0], "aes") // such as aes-256-cbc
	return listsAny(filterCommands, args[0]) || isCipher
}
