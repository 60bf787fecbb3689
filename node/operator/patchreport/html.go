package patchreport

import (
	"fmt"
	"html"
	"math"
	"strconv"
	"strings"

	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/spec/nodeset"
)

// Browsers leave out backgrounds when they print, so the bars ask to keep theirs, and a problem is also bold.
const htmlHead = `<!DOCTYPE html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>Patch report</title>
<style>
body { font: 14px/1.4 system-ui, sans-serif; margin: 2em auto; max-width: 80em; padding: 0 2em }
h2 { font-size: 1.1em; margin-top: 2em; break-after: avoid }
.headline { font-size: 1.6em; margin: .5em 0 }
table { border-collapse: collapse; width: 100% }
th, td { border-bottom: 1px solid #ccc; padding: .4em .6em; text-align: left; vertical-align: top; overflow-wrap: break-word }
.problem td:nth-child(-n+2) { background: #fdecea; font-weight: bold }
.hosts td:first-child { min-width: 10em }
.hosts tr, .trend { break-inside: avoid }
.hosts td:nth-child(even), .trend td { white-space: nowrap }
.trend td:last-child { width: 55% }
.bar { display: flex; height: 1.2em; print-color-adjust: exact; -webkit-print-color-adjust: exact }
.patched { background: #2e7d32 }
.not-patched { background: #e57368 }
.unknown { background: #ccc }
@media print { body { font-size: 9pt; margin: 0; padding: 0 } }
</style>
<h1>Patch report</h1>
`

// HTML renders the report as a page that loads nothing. After AddOverview, it opens with a summary.
func (r *Report) HTML() string {
	var b strings.Builder
	b.WriteString(htmlHead)
	made := r.Made.Format("2006-01-02 15:04 UTC")
	introduction := fmt.Sprintf("%s. What is left to do is as of %s.", operator.Count(len(r.Runs), "run"), made)
	writeElements(&b, "p", introduction)
	writeElements(&b, "p", r.Notes...)

	if r.overview != nil {
		r.writeOverview(&b)
		r.writeTrend(&b)
	}
	for i := range r.Runs {
		writeRun(&b, &r.Runs[i])
	}
	return b.String() + "</html>\n"
}

func (r *Report) writeOverview(b *strings.Builder) {
	fmt.Fprintf(b, "<p class=\"headline\">%s</p>\n", r.overview.Headline())
	if r.overviewIsOfRuns {
		writeElements(b, "p", "The summary and the trend cover only the hosts of the runs below.")
	}

	if len(r.overview.Groups) > 0 {
		startTable(b, "hosts", "Hosts", "State", "Why", "Since")
		for _, g := range r.overview.Groups {
			isUrgent := g.Trouble <= patching.CriticalMissing
			writeRow(b, isUrgent, nodeset.Fold(g.Hosts), g.State, g.Why, g.Age(r.Made))
		}
		b.WriteString("</table>\n")
	}
	if line := r.overview.NotCovered.String(); line != "" {
		writeElements(b, "p", strings.ToUpper(line[:1])+line[1:]+".")
	}
}

func (r *Report) writeTrend(b *strings.Builder) {
	const bar = `<td><div class="bar" aria-hidden="true"><span class="patched" style="flex: %d"></span>` +
		`<span class="not-patched" style="flex: %d"></span><span class="unknown" style="flex: %d"></span></div></td>`

	writeElements(b, "h2", "Trend")
	writeElements(b, "p", "A past day counts each host by its last scan until then, however old that was.")
	startTable(b, "trend", "Day", "Patched", "Not patched", "Unknown", "")
	for _, p := range r.trend {
		b.WriteString("<tr>\n")
		writeElements(b, "td", p.label, strconv.Itoa(p.patched), strconv.Itoa(p.notPatched), strconv.Itoa(p.unknown))
		fmt.Fprintf(b, bar+"\n</tr>\n", p.patched, p.notPatched, p.unknown)
	}
	b.WriteString("</table>\n")
}

func writeRun(b *strings.Builder, run *Run) {
	writeElements(b, "h2", run.Title())
	startTable(b, "run", Columns...)
	for _, h := range run.Hosts {
		writeRow(b, h.Problem(), h.Cells(math.MaxInt)...)
	}
	b.WriteString("</table>\n")
}

// startTable opens a table whose headings are repeated on each printed page.
func startTable(b *strings.Builder, class string, headings ...string) {
	fmt.Fprintf(b, "<table class=%q>\n<thead>\n<tr>\n", class)
	writeElements(b, "th", headings...)
	b.WriteString("</tr>\n</thead>\n")
}

func writeRow(b *strings.Builder, isProblem bool, cells ...string) {
	b.WriteString("<tr" + textIf(isProblem, ` class="problem"`) + ">\n")
	writeElements(b, "td", cells...)
	b.WriteString("</tr>\n")
}

// writeElements writes one HTML element for each text. A text can come from a host, so both its
// control characters and its markup are escaped.
func writeElements(b *strings.Builder, tag string, texts ...string) {
	for _, text := range texts {
		printable := operator.Escape(text)
		fmt.Fprintf(b, "<%s>%s</%s>\n", tag, html.EscapeString(printable), tag)
	}
}
