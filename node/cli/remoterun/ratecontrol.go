package remoterun

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/operator/run"
)

// RateControlFlags returns --concurrency and --max-errors, with their defaults for the help.
func RateControlFlags(concurrency, maxErrors string) []cli.Flag {
	return []cli.Flag{
		Opt.Concurrency.Define("run on at most `N` or N% of the hosts at a time (default " + concurrency + ")"),
		Opt.MaxErrors.Define("start no more hosts once more than `N` or N% have failed; 0 stops at the first failure (default " + maxErrors + ")"),
	}
}

// CheckRateControl validates --concurrency and --max-errors.
func CheckRateControl(c *cli.Context) error {
	if err := run.CheckConcurrency(Opt.Concurrency.Get(c)); err != nil && Opt.Concurrency.IsSet(c) {
		return err
	}
	if Opt.MaxErrors.IsSet(c) {
		return run.CheckMaxErrors(Opt.MaxErrors.Get(c))
	}
	return nil
}

// RateControlText describes the effect of the limits on the given number of hosts. It returns
// "" if they have none.
func RateControlText(concurrency, maxErrors string, hosts int) string {
	if concurrency == "" || maxErrors == "" {
		return ""
	}

	// A command resolves limits such as "10%" from its number of targets, whichever hosts they are.
	c := fleet.Command{MaxConcurrency: concurrency, MaxErrors: maxErrors, Targets: make([]fleet.NodeID, hosts)}
	if !c.Staged() {
		return ""
	}

	atOnce, tolerated := c.Limits()
	text := fmt.Sprintf("at most %d at once", atOnce)
	if atOnce == hosts {
		text = "no concurrency limit"
	}

	switch {
	case tolerated >= hosts-1: // no host is left to stop by the time that the limit is exceeded
		return text + "; continues after failures"
	case tolerated == 0:
		return text + "; stops after the first failure"
	}
	return fmt.Sprintf("%s; stops after %d failures", text, tolerated+1)
}
