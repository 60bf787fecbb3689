package bashism

// bash and dash expand some unquoted words differently, and the cause can be hidden in a variable:
//
//	pattern='[^a]*'; rm $pattern
//
// This file estimates what a word can expand to, without running the script. It reduces text to a
// few traits. finder.values has the traits of everything that the script stores in each variable,
// and a word inherits them if it uses that variable without quotes.

import (
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/lib/lazyregexp"
)

// traits describes what happens when text is expanded without quotes.
type traits uint8

const (
	splits           traits = 1 << iota // it can become several words
	negatesWithCaret                    // as in [^a]
	matchesDots                         // it is a pattern that matches . or .., which bash 5.2 skips
)

var (
	wildcard   = lazyregexp.New(`[*?]|\[.+\]`)
	special    = lazyregexp.New(`[*?\[\]\s]`)
	positional = lazyregexp.New(`^[1-9]$`)
)

// anyPositional is the key in finder.values that $1 to $9, $@ and $* share.
const anyPositional = "@"

// listCommands usually print several names.
var listCommands = []string{"find", "locate", "ls"}

func textTraits(text string) (t traits) {
	if wildcard.MatchString(text) || len(strings.Fields(text)) > 1 {
		t |= splits
	}
	if caretRange.MatchString(text) {
		t |= negatesWithCaret
	}
	pathElements := strings.Fields(strings.ReplaceAll(text, "/", " "))
	if slices.ContainsFunc(pathElements, isDotPattern) {
		t |= matchesDots
	}
	return t
}

// isDotPattern reports whether a path element is a pattern that matches "..", such as ".*".
func isDotPattern(element string) bool {
	if !strings.HasPrefix(element, ".") || !wildcard.MatchString(element) {
		return false
	}
	goPattern := strings.ReplaceAll(element, "[!", "[^") // path.Match negates only with a caret
	matches, err := path.Match(goPattern, "..")
	return err == nil && matches
}

// wordTraits returns the traits of a command's argument, in which quotes protect what they enclose.
func (f finder) wordTraits(word *syntax.Word) (t traits) {
	// Rebuild the word with a neutral "_" for each special character that is escaped or quoted.
	// For example, "a b"*.log becomes a_b*.log.
	var text strings.Builder
	for i, part := range word.Parts {
		if literal, ok := part.(*syntax.Lit); ok {
			text.WriteString(escaped.ReplaceAllString(literal.Value, "_"))
			continue
		}
		protected := textOf(word.Parts[i : i+1])
		text.WriteString(special.ReplaceAllString(protected, "_"))
		t |= f.substitutionTraits(part)
	}
	return t | textTraits(text.String())
}

// valueTraits returns the traits of a value that is assigned to a variable. Its quotes protect
// nothing, because the variable does not keep them: after x="a b", $x is two words.
func (f finder) valueTraits(parts []syntax.WordPart) traits {
	t := textTraits(textOf(parts))
	for _, part := range parts {
		if quoted, ok := part.(*syntax.DblQuoted); ok {
			t |= f.valueTraits(quoted.Parts)
		}
		t |= f.substitutionTraits(part)
	}
	return t
}

// substitutionTraits returns the traits of $name or $(command), and none for any other part.
func (f finder) substitutionTraits(part syntax.WordPart) traits {
	switch p := part.(type) {
	case *syntax.ParamExp:
		return f.variableTraits(p)
	case *syntax.CmdSubst:
		if slices.ContainsFunc(p.Stmts, printsList) {
			return splits
		}
	}
	return 0
}

func (f finder) variableTraits(p *syntax.ParamExp) traits {
	if p.Param == nil || p.Length { // ${#name} is only a number
		return 0
	}

	t := f.values[p.Param.Value]
	switch name := p.Param.Value; {
	case name == "@" || name == "*":
		t = f.values[anyPositional] | splits
	case positional.MatchString(name):
		t = f.values[anyPositional]
	}

	// ${name:-word}, ${name:=word} and ${name:+word} can also expand to the word.
	if p.Exp != nil && p.Exp.Word != nil {
		suppliesValue := strings.ContainsAny(p.Exp.Op.String(), "-=+")
		if suppliesValue {
			t |= f.wordTraits(p.Exp.Word)
		}
	}
	return t
}

// printsList guesses whether a statement prints several names, as "ls | sort" and "echo *.log" do.
func printsList(statement *syntax.Stmt) bool {
	switch command := statement.Cmd.(type) {
	case *syntax.BinaryCmd:
		left, right := command.X, command.Y
		if printsList(right) {
			return true
		}
		filter, ok := right.Cmd.(*syntax.CallExpr)
		passesListOn := ok && slices.Contains([]string{"grep", "sort"}, commandName(filter))
		return passesListOn && printsList(left)
	case *syntax.CallExpr:
		return slices.Contains(listCommands, commandName(command)) || slices.ContainsFunc(command.Args, hasWildcard)
	}
	return false
}

func hasWildcard(word *syntax.Word) bool { return wildcard.MatchString(unquotedText(word)) }

// noteItems records the values of a loop variable, or of the positional parameters.
func (f finder) noteItems(variable string, items []*syntax.Word) {
	for _, item := range items {
		// In `for x in *.log`, the shell expands the pattern first, so x gets plain names. Only
		// the traits that quotes protect reach the variable, as in `for x in "*.log"`.
		alreadyExpanded := f.wordTraits(item)
		f.values[variable] |= f.valueTraits(item.Parts) &^ alreadyExpanded
	}
}

// hasSeveralOperands reports whether cd may get several directories. bash fails then, but dash
// enters the first one.
func (f finder) hasSeveralOperands(args []*syntax.Word) bool {
	for len(args) > 0 && slices.Contains([]string{"-L", "-P", "--"}, args[0].Lit()) {
		args = args[1:]
	}
	if len(args) != 1 {
		return len(args) > 1
	}

	isAllArguments := textOf(args[0].Parts) == "$@" // several words even in quotes
	return isAllArguments || f.wordTraits(args[0])&splits != 0
}
