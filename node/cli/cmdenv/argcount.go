package cmdenv

import "math"

// ArgCount is how many arguments a command accepts, besides its flags.
type ArgCount struct{ min, max int }

// The counts of most commands.
var (
	NoArgs      = ExactArgs(0)
	OneArg      = ExactArgs(1)
	OptionalArg = ArgsBetween(0, 1)
	AnyArgs     = MinArgs(0)
)

// ExactArgs accepts exactly n arguments.
func ExactArgs(n int) ArgCount { return ArgCount{min: n, max: n} }

// MinArgs accepts n or more arguments.
func MinArgs(n int) ArgCount { return ArgCount{min: n, max: math.MaxInt} }

// ArgsBetween accepts from fewest to most arguments.
func ArgsBetween(fewest, most int) ArgCount { return ArgCount{min: fewest, max: most} }
