package cmdenv

// This file handles a remote command that has two meanings. In
//
//	fleet run --all -- grep '=>' config.php
//
// the quotes are gone when fleet starts. If the host's shell gets the words without them, it empties
// config.php. But the user who types ps '|' wc wants exactly that treatment.

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/cli/display"
	"fleet/node/lib/textlist"
)

// readings are the two scripts that a command's words can mean.
type readings struct {
	asQuoted string // each word is one argument
	asSyntax string // the result of guessLine
	posix    bool   // asSyntax is for a POSIX shell
}

// quotedReading joins words, with quotes around those that the shell would change.
func quotedReading(words []string, shell string) string {
	quoted := slices.Clone(words)
	for i, word := range words {
		if needsQuotes(word) {
			quoted[i] = quoteFor(shell, word)
		}
	}
	return strings.Join(quoted, " ")
}

// chooseReading lets a user at a terminal choose. Scripts rely on the guess, so they get it with a note.
func (e *Env) chooseReading(r readings) (string, error) {
	if !e.InTTY {
		e.Notes([]string{
			"the arguments are ambiguous; the hosts will run: " + display.WithoutSecrets(r.asSyntax),
			"use --args exact to pass each argument unchanged, or --args join to join them for the shell as ssh does (or set " + argsVariable + ")",
		})
		return r.asSyntax, nil
	}

	// With stderr redirected, the user would not see the question.
	screen := e.Err
	if !e.ErrTTY && e.OpenTerminal != nil {
		if in, out, err := e.OpenTerminal(); err == nil {
			defer in.Close()
			defer out.Close()
			screen = out
		}
	}

	show := func(text string) string { return display.EscapeCell(display.WithoutSecrets(text)) }
	fmt.Fprintln(screen, "This command can be read in two ways:")
	fmt.Fprintf(screen, "  1) %s\n     as you quoted it (--args exact)\n", show(r.asQuoted))
	fmt.Fprintf(screen, "  2) %s\n     as shell syntax%s\n", show(r.asSyntax), show(r.effect()))
	fmt.Fprintln(screen, "To run shell syntax without this question, quote the whole command.")
	fmt.Fprintln(screen, "A script is not asked: it runs the second form, unless it has --args exact.")
	fmt.Fprint(screen, "Run which? [1] ")

	answer, err := e.readLine()
	switch {
	case err != nil: // also Ctrl-D, which must not choose the default
		fmt.Fprintln(screen)
		return "", errors.New("aborted")
	case answer == "" || answer == "1":
		return r.asQuoted, nil
	case answer == "2":
		return r.asSyntax, nil
	}
	return "", errors.New("aborted: the answer must be 1 or 2")
}

// effect returns what asSyntax does besides running one program, as the end of a sentence, or "".
func (r readings) effect() string {
	if !r.posix {
		return ""
	}
	script, err := parseShell([]string{r.asSyntax})
	if err != nil {
		return ", which is invalid"
	}

	source := func(node syntax.Node) string { return r.asSyntax[node.Pos().Offset():node.End().Offset()] }
	var overwritten, appended, programs []string
	syntax.Walk(script, func(node syntax.Node) bool {
		switch node := node.(type) {
		case *syntax.CallExpr:
			if len(node.Args) > 0 {
				programs = append(programs, source(node.Args[0]))
			}
		case *syntax.Redirect:
			switch node.Op {
			case syntax.RdrOut, syntax.RdrAll, syntax.RdrClob:
				overwritten = append(overwritten, source(node.Word))
			case syntax.AppOut, syntax.AppAll:
				appended = append(appended, source(node.Word))
			}
		}
		return true
	})

	var effects []string
	if len(overwritten) > 0 {
		effects = append(effects, "overwrites "+textlist.Abbreviate(overwritten))
	}
	if len(appended) > 0 {
		effects = append(effects, "appends to "+textlist.Abbreviate(appended))
	}
	if len(programs) > 1 {
		effects = append(effects, "also runs "+textlist.Abbreviate(programs[1:]))
	}
	if len(effects) == 0 {
		return ""
	}
	return ", which " + strings.Join(effects, ", and ")
}
