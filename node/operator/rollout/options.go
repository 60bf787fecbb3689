package rollout

import (
	"strconv"

	"fleet/node/operator"
)

const maxCanaries = 1000

// ParseOptions reads the values of --canary, --concurrency and --max-errors.
func ParseOptions(canary, concurrency, maxErrors string) (o Options, err error) {
	o.AtOnce, err = ParsePortion(concurrency, 1)
	if err != nil {
		return o, operator.Usagef("--concurrency: %s", err)
	}
	o.MaxErrors, err = ParsePortion(maxErrors, 0)
	if err != nil {
		return o, operator.Usagef("--max-errors: %s", err)
	}

	switch n, err := strconv.Atoi(canary); {
	case err == nil && (n < 0 || n > maxCanaries):
		return o, operator.Usagef("invalid --canary %s: expected a number from 0 to %d, or host names", canary, maxCanaries)
	case err == nil:
		o.Canary = n
	case canary != "":
		o.CanarySets = []string{canary}
	}
	return o, nil
}
