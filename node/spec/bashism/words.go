package bashism

// This file works out what a word can expand to, as far as the script shows it.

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

func isDotPattern(element string) bool {
	if !strings.HasPrefix(element, ".") || !wildcard.MatchString(element) {
		return false
	}
	matches, err := path.Match(strings.ReplaceAll(element, "[!", "[^"), "..")
	return err == nil && matches
}

// wordTraits judges an argument, in which quotes protect what they enclose.
func (f finder) wordTraits(word *syntax.Word) (t traits) {
	// Rebuild the word with a neutral "_" for each special character that is escaped or quoted.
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

// valueTraits judges the value of a variable, which has lost its quotes when it is used.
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
	if p.Param == nil || p.Length {
		return 0
	}

	t := f.values[p.Param.Value]
	switch name := p.Param.Value; {
	case name == "@" || name == "*":
		t = f.values["@"] | splits
	case positional.MatchString(name):
		t = f.values["@"]
	}

	if p.Exp != nil && p.Exp.Word != nil {
		suppliesValue := strings.ContainsAny(p.Exp.Op.String(), "-=+")
		if suppliesValue {
			t |= f.wordTraits(p.Exp.Word)
		}
	}
	return t
}

func printsList(statement *syntax.Stmt) bool {
	switch command := statement.Cmd.(type) {
	case *syntax.BinaryCmd:
		last, ok := command.Y.Cmd.(*syntax.CallExpr)
		passesListOn := ok && slices.Contains([]string{"grep", "sort"}, commandName(last))
		return printsList(command.Y) || (passesListOn && printsList(command.X))
	case *syntax.CallExpr:
		return slices.Contains(listCommands, commandName(command)) || slices.ContainsFunc(command.Args, hasWildcard)
	}
	return false
}

func hasWildcard(word *syntax.Word) bool { return wildcard.MatchString(unquotedText(word)) }

// noteItems records the values of a loop variable, or of the positional parameters.
func (f finder) noteItems(variable string, items []*syntax.Word) {
	for _, item := range items {
		// What is not quoted is expanded before the variable gets it.
		f.values[variable] |= f.valueTraits(item.Parts) &^ f.wordTraits(item)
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
	return f.wordTraits(args[0])&splits != 0 || textOf(args[0].Parts) == "$@"
}
