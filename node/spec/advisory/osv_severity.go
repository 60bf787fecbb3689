package advisory

// This file rates an OSV advisory. Vendors either use words of their own, such as "Important", or
// publish a CVSS vector, such as "CVSS:3.1/AV:N/AC:H/...", from which a score can be computed. Both
// are converted to one scale, so that advisories of different vendors can be compared.

import (
	"cmp"
	"slices"
	"strings"

	cvss30 "github.com/pandatix/go-cvss/30"
	cvss31 "github.com/pandatix/go-cvss/31"
	cvss40 "github.com/pandatix/go-cvss/40"
)

// Severities lists the ratings in descending order. The empty string means unrated.
var Severities = []string{"critical", "high", "medium", "low", "", "negligible"}

// ByUrgency has Severities in the order of a listing. An unrated CVE may be critical, so it comes
// before those that are known to matter less.
var ByUrgency = []string{"critical", "high", "", "medium", "low", "negligible"}

func isMoreSevere(a, b string) bool {
	return slices.Index(Severities, a) < slices.Index(Severities, b)
}

// normalizeSeverity converts a vendor's word to one of Severities.
func normalizeSeverity(word string) string {
	word = strings.ToLower(word)
	switch word {
	case "important":
		return "high"
	case "moderate":
		return "medium"
	case "unimportant":
		return "negligible"
	}
	if slices.Contains(Severities, word) {
		return word
	}
	return ""
}

// severity prefers the vendor's rating to the CVSS score.
func (d *document) severity() string {
	return cmp.Or(d.vendorSeverity(), d.cvss3Severity(), d.cvss4Severity())
}

// vendorSeverity returns the first rating in words, or "". Vendors put it in place of a score, in
// the summary, or in a link.
func (d *document) vendorSeverity() string {
	for _, s := range d.Severity {
		if severity := normalizeSeverity(s.Score); severity != "" {
			return severity
		}
	}

	texts := []string{d.Summary}
	for _, r := range d.References {
		texts = append(texts, r.URL)
	}
	for _, text := range texts {
		m := vendorRating.FindStringSubmatch(text)
		if m == nil {
			continue
		}
		inSummary, inURL := m[1], m[2]
		if severity := normalizeSeverity(cmp.Or(inSummary, inURL)); severity != "" {
			return severity
		}
	}
	return ""
}

// cvss3Severity returns the rating of the first CVSS 3 vector that has one, or "".
func (d *document) cvss3Severity() string {
	for _, s := range d.Severity {
		var score float64
		if v, err := cvss31.ParseVector(s.Score); err == nil {
			score = v.BaseScore()
		} else if v, err := cvss30.ParseVector(s.Score); err == nil {
			score = v.BaseScore()
		}

		word, _ := cvss31.Rating(score) //nolint:errcheck // a base score is in range
		if severity := normalizeSeverity(word); severity != "" {
			return severity
		}
	}
	return ""
}

// cvss4Severity returns the rating of the first CVSS 4 vector, or "".
func (d *document) cvss4Severity() string {
	for _, s := range d.Severity {
		if v, err := cvss40.ParseVector(s.Score); err == nil {
			word, _ := cvss40.Rating(v.Score()) //nolint:errcheck // a computed score is in range
			return normalizeSeverity(word)
		}
	}
	return ""
}
