package sending

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/operator/run"
)

// PaceFlags are the limits of how many hosts run a command at once, and of how
// many may fail.
func PaceFlags(unless string) []cli.Flag {
	return []cli.Flag{
		Opt.Concurrency.Define("run on at most `N` or N% of the hosts at a time (default " + unless + ")"),
		Opt.MaxErrors.Define("start no more hosts once more than `N` or N% have failed; 0 stops at the first failure (default " + unless + ")"),
	}
}

// CheckPace validates --concurrency and --max-errors.
func CheckPace(c *cli.Context) error {
	if err := run.CheckConcurrency(Opt.Concurrency.Get(c)); err != nil && Opt.Concurrency.IsSet(c) {
		return err
	}
	if Opt.MaxErrors.IsSet(c) {
		return run.CheckMaxErrors(Opt.MaxErrors.Get(c))
	}
	return nil
}

// PaceText says what limits mean for so many hosts; nothing where they have no
// effect.
func PaceText(concurrency, maxErrors string, hosts int) string {
	if concurrency == "" || maxErrors == "" {
		return ""
	}
	c := fleet.Command{MaxConcurrency: concurrency, MaxErrors: maxErrors, Targets: make([]fleet.NodeID, hosts)}
	if !c.Staged() {
		return ""
	}
	atOnce, errors := c.Limits()
	text := fmt.Sprintf("at most %d at once", atOnce)
	if atOnce == hosts {
		text = "all at once when the first ones have begun"
	}
	switch {
	case errors >= hosts-1:
		return text + ", whatever fails"
	case errors == 0:
		return text + ", until one fails"
	}
	return fmt.Sprintf("%s, until %d fail", text, errors+1)
}
