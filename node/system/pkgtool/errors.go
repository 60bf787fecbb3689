package pkgtool

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/textlist"
)

// ExitError is a program that failed.
type ExitError struct {
	what, Message string
	Code          int
}

// Error returns the program's name with its message, or with its exit code if it has none.
func (e *ExitError) Error() string {
	if e.Message == "" {
		return fmt.Sprintf("%s: exit code %d", e.what, e.Code)
	}
	return e.what + ": " + e.Message
}

// FailedWith reports whether a program failed with a message that contains one of texts.
func FailedWith(err error, texts ...string) bool {
	var t *ExitError
	return errors.As(err, &t) && slices.ContainsFunc(texts, func(s string) bool { return strings.Contains(t.Message, s) })
}

// ExitedWith reports whether a program failed with one of the given exit codes.
func ExitedWith(err error, codes ...int) bool {
	var t *ExitError
	return errors.As(err, &t) && slices.Contains(codes, t.Code)
}

// AptUnsatisfiable starts the explanation that apt's solver 3.0 prints on stderr.
const AptUnsatisfiable = "Unable to satisfy dependencies"

// dnfProgress matches the lines with which dnf5 reports progress on stderr.
var dnfProgress = lazyregexp.New(`% \|.*\| +\S+s$|^-+$|` +
	`^(Updating and loading repositories|Repositories loaded|Total size of inbound|After this operation|` +
	`Running transaction|>>> (Running|Finished) )`)

// ErrorSummary extracts the error lines from a program's stderr, or all lines if none is
// marked as an error.
func ErrorSummary(text string) string {
	errs, all := errorLines(text)
	if len(errs) == 0 {
		errs = all
	}
	return summarize(errs)
}

// outputSummary is ErrorSummary for a text that includes stdout. That is mostly progress, so if no line
// is marked as an error, only the last ones count.
func outputSummary(text string) string {
	const lastLines = 4
	errs, all := errorLines(text)
	if len(errs) == 0 {
		errs = all[max(0, len(all)-lastLines):]
	}
	return summarize(errs)
}

// errorLines returns the lines that are marked as errors, and all lines that have content.
func errorLines(text string) (errs, all []string) {
	isCause := false // dpkg prints the cause of a package error on the next line
	for line := range strings.Lines(text) {
		// The explanation of apt's solver continues on indented lines.
		last := len(errs) - 1
		inExplanation := last >= 0 && strings.HasPrefix(errs[last], AptUnsatisfiable)
		if inExplanation && line[0] == ' ' {
			errs[last] += " " + textlist.OneSpace(line)
			continue
		}

		line = strings.TrimSpace(line)
		const dnfHeading = "Error:"
		if line == "" || line == dnfHeading || dnfProgress.MatchString(line) {
			continue
		}
		all = append(all, line)

		message, marked := strings.CutPrefix(line, "E: ")
		aptError := marked && !strings.HasPrefix(message, "Sub-process") // that one has only an exit code
		if isCause || aptError {
			errs = append(errs, message)
		}
		isCause = strings.HasPrefix(line, "dpkg: error processing ")
	}
	return errs, all
}

// summarize joins error lines into one of limited length.
func summarize(errs []string) string {
	if len(errs) > 0 && errs[0] == "Traceback (most recent call last):" {
		errs = errs[len(errs)-1:] // Python ends with the error, which the stack would crowd out
	}
	text := strings.Join(slices.Compact(errs), "; ")
	if len(text) > maxSummary {
		text = strings.ToValidUTF8(text[:maxSummary], "") + "..."
	}
	return text
}

// noSpace is how programs report ENOSPC in the locale of batchEnv.
const noSpace = "No space left on device"

// MentionFullDisk puts a full disk before a summary, if the summarized output reports one. When a
// package's script runs out of space, the package manager's own error has only an exit code.
func MentionFullDisk(summary, output string) string {
	if !strings.Contains(output, noSpace) || strings.Contains(summary, noSpace) {
		return summary
	}
	return noSpace + ": " + summary
}
