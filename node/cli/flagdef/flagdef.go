// Package flagdef declares typed command-line flags.
//
// A flag is a field of a struct. Commands define and read it through that field, so a wrong
// name or type does not compile. A flag that the running command does not define reads as zero.
package flagdef

import (
	"cmp"
	"reflect"
	"slices"
	"time"
	"unicode"

	"github.com/urfave/cli/v2"

	"fleet/node/operator"
)

// Bind returns a struct of flags, each named after its field (DryRun is --dry-run) or its tag "flag".
func Bind[Flags any]() (flags Flags) {
	for field, value := range reflect.ValueOf(&flags).Elem().Fields() {
		name := cmp.Or(field.Tag.Get("flag"), flagName(field.Name))
		value.FieldByName("Name").SetString(name)
	}
	return flags
}

func flagName(field string) string {
	var name []rune
	for i, r := range field {
		if i > 0 && unicode.IsUpper(r) {
			// An acronym is one word: SSHKey is --ssh-key.
			followsUpper := unicode.IsUpper(rune(field[i-1]))
			precedesLower := i+1 < len(field) && unicode.IsLower(rune(field[i+1]))
			if !followsUpper || precedesLower {
				name = append(name, '-')
			}
		}
		name = append(name, unicode.ToLower(r))
	}
	return string(name)
}

// Flag is a field of any of the types below.
type Flag interface{ name() string }

type named struct{ Name string }

func (f named) name() string { return f.Name }

// IsSet reports whether the flag is on the command line.
func (f named) IsSet(c *cli.Context) bool { return c.IsSet(f.Name) }

// Names returns the names of flags, without dashes.
func Names(flags ...Flag) []string { return operator.Map(flags, Flag.name) }

// AnySet reports whether one of the flags is on the command line.
func AnySet(c *cli.Context, flags ...Flag) bool {
	return slices.ContainsFunc(Names(flags...), c.IsSet)
}

// Bool is a flag without a value.
type Bool struct{ named }

// Define returns the flag for a command.
func (f Bool) Define(usage string, aliases ...string) cli.Flag {
	return &cli.BoolFlag{Name: f.Name, Usage: usage, Aliases: aliases}
}

// DefineOn returns the flag for a command in which it is on by default.
func (f Bool) DefineOn(usage string) cli.Flag {
	return &cli.BoolFlag{Name: f.Name, Usage: usage + " (default; turn it off with --" + f.Name + "=false)", Value: true}
}

// Get returns the value.
func (f Bool) Get(c *cli.Context) bool { return c.Bool(f.Name) }

// Update stores the value in field, if the flag is on the command line.
func (f Bool) Update(c *cli.Context, field *bool) { update(c, f, f.Get, field) }

func update[T any](c *cli.Context, f Flag, get func(*cli.Context) T, field *T) {
	if AnySet(c, f) {
		*field = get(c)
	}
}

// String is a flag with one value.
type String struct {
	named
	value string
}

// Define returns the flag for a command.
func (f String) Define(usage string, aliases ...string) cli.Flag {
	return &cli.StringFlag{Name: f.Name, Usage: usage, Aliases: aliases, Value: f.value}
}

// Default sets the default for Define.
func (f String) Default(value string) String { return String{f.named, value} }

// Get returns the value.
func (f String) Get(c *cli.Context) string { return c.String(f.Name) }

// Update stores the value in field, if the flag is on the command line.
func (f String) Update(c *cli.Context, field *string) { update(c, f, f.Get, field) }

// Duration parses a value such as 90s, 10m, 24h or 7d. It returns 0 if the flag is unset, and
// rejects a number without a unit as ambiguous.
func (f String) Duration(c *cli.Context) (time.Duration, error) {
	return operator.ParseDurationFlag(f.Name, f.Get(c))
}

// Days reads a duration of whole days, up to a limit. It is 0 if the flag is not set.
func (f String) Days(c *cli.Context, limit int) (int, error) {
	const day = 24 * time.Hour
	age, err := f.Duration(c)
	days := int(age / day)

	wholeDays := err == nil && age%day == 0
	inRange := days >= 1 && days <= limit
	if f.IsSet(c) && (!wholeDays || !inRange) {
		return 0, operator.Usagef("invalid --%s %.40q: expected whole days, from 1d to %dd", f.Name, f.Get(c), limit)
	}
	return days, nil
}

// Int is a flag with an integer.
type Int struct {
	named
	value int
}

// Define returns the flag for a command.
func (f Int) Define(usage string, aliases ...string) cli.Flag {
	return &cli.IntFlag{Name: f.Name, Usage: usage, Aliases: aliases, Value: f.value}
}

// Default sets the default for Define.
func (f Int) Default(value int) Int { return Int{f.named, value} }

// Get returns the value.
func (f Int) Get(c *cli.Context) int { return c.Int(f.Name) }

// Update stores the value in field, if the flag is on the command line.
func (f Int) Update(c *cli.Context, field *int) { update(c, f, f.Get, field) }

// Float is a flag with a number.
type Float struct {
	named
	value float64
}

// Define returns the flag for a command.
func (f Float) Define(usage string, aliases ...string) cli.Flag {
	return &cli.Float64Flag{Name: f.Name, Usage: usage, Aliases: aliases, Value: f.value}
}

// Default sets the default for Define.
func (f Float) Default(value float64) Float { return Float{f.named, value} }

// Get returns the value.
func (f Float) Get(c *cli.Context) float64 { return c.Float64(f.Name) }

// List is a flag that can be repeated.
type List struct{ named }

// Define returns the flag for a command.
func (f List) Define(usage string, aliases ...string) cli.Flag {
	return &cli.StringSliceFlag{Name: f.Name, Usage: usage, Aliases: aliases}
}

// Get returns the value.
func (f List) Get(c *cli.Context) []string { return c.StringSlice(f.Name) }

// Update stores the values in field, if the flag is on the command line.
func (f List) Update(c *cli.Context, field *[]string) { update(c, f, f.Get, field) }

// Raw is a List that keeps white space and invalid UTF-8.
type Raw struct{ named }

// Define returns the flag for a command.
func (f Raw) Define(usage string, aliases ...string) cli.Flag {
	return &cli.GenericFlag{Name: f.Name, Usage: usage, Aliases: aliases, Value: &rawValues{}}
}

// Get returns the value.
func (f Raw) Get(c *cli.Context) []string {
	if values, ok := c.Generic(f.Name).(*rawValues); ok && values != nil {
		return *values
	}
	return nil
}

// rawValues is a flag that may be repeated and keeps each value as it is. The
// library's own lists trim spaces, and replace what is not UTF-8.
type rawValues []string

// copied is the sentinel that urfave/cli sets on the flag's aliases, which share this value.
// No real argument can contain a NUL.
const copied = "\x00"

func (r *rawValues) Set(s string) error {
	if s != copied {
		*r = append(*r, s)
	}
	return nil
}

func (r *rawValues) String() string { return "" }

func (r *rawValues) Serialize() string { return copied }
