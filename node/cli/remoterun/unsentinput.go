package remoterun

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
)

// CheckUnsentInput refuses a command whose stdin has input that the hosts would not get. ssh forwards
// that input, and a program that stores it would write an empty file. fleet cannot send it unasked,
// because it may feed the caller's loop, as in: while read host; do ...; done <hosts.
func CheckUnsentInput(env *cmdenv.Env, c *cli.Context) error {
	isDocument := Opt.Document.IsSet(c)
	if isDocument && Opt.Stdin.Get(c) {
		return cmdenv.Usagef("--stdin cannot be used with --document").WithHint(documentInputHint)
	}
	if Opt.Stdin.IsSet(c) || readsStdin(c) || !cmdenv.HasInput(env.In) {
		return nil
	}

	const withoutInput = "to run without input, add </dev/null or --stdin=false"
	if isDocument {
		return cmdenv.Usagef("stdin is redirected, but a document gets no input").WithHint(documentInputHint + "; " + withoutInput)
	}
	return cmdenv.Usagef("stdin is redirected, but the hosts get it only with --stdin").
		WithHint("add --stdin to send up to 96 KiB, or use fleet exec; " + withoutInput)
}

const documentInputHint = "to pass stdin as a parameter, use --param-from KEY=/dev/stdin"

// readsStdin reports whether fleet itself reads stdin, as the script or as the file of a flag.
func readsStdin(c *cli.Context) bool {
	files := slices.Concat([]string{Opt.Script.Get(c), Opt.ParamFile.Get(c)}, Opt.ParamFrom.Get(c),
		cmdenv.Opt.Node.Get(c), cmdenv.Opt.Exclude.Get(c))
	for _, value := range files {
		if namesStdin(value[strings.LastIndexAny(value, "=@")+1:]) { // also KEY=FILE and @FILE
			return true
		}
	}

	words := c.Args().Slice()
	hasOtherSource := Opt.Script.IsSet(c) || Opt.Document.IsSet(c)
	return !hasOtherSource && (len(words) == 0 || slices.Equal(words, []string{"-"}))
}
