package call

// Some listings need a survey of the whole fleet, such as the hosts that match a filter or the
// results of all rules. A page passes its surveys on to the next, because repeating them would
// make the listing's cost grow with the square of the fleet.

import (
	"sync"
	"time"
)

const (
	surveyLife     = time.Minute // after that, a page surveys the fleet again
	maxKeptSurveys = 8           // listings; further ones survey the fleet for each page
)

// surveys are the results that the pages of one listing share, by name.
type surveys struct {
	began   time.Time
	results map[string]any
}

// SurveyTable holds surveys between two pages. The zero value is ready to use.
type SurveyTable struct {
	mu   sync.Mutex // guards kept
	kept map[string]*surveys
}

// take removes and returns the surveys for a page, or returns empty ones.
func (t *SurveyTable) take(page string) *surveys {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.kept[page]
	delete(t.kept, page)
	if s == nil {
		s = &surveys{time.Now(), map[string]any{}}
	}
	return s
}

// keep stores the surveys for a page until they expire.
func (t *SurveyTable) keep(page string, s *surveys) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.kept, page)
	left := surveyLife - time.Since(s.began)
	if left <= 0 || len(t.kept) >= maxKeptSurveys {
		return
	}

	if t.kept == nil {
		t.kept = map[string]*surveys{}
	}
	t.kept[page] = s
	time.AfterFunc(left, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.kept[page] == s {
			delete(t.kept, page)
		}
	})
}

// CacheAcrossPages returns the result of run, or the one that the previous page passed on. A first page
// always calls run. The result must not be modified, and can name hosts that the caller may no
// longer read, so use it only for hosts that a new request returns.
func CacheAcrossPages[T any](c *Call, name string, run func() (T, error)) (T, error) {
	if c.surveys == nil {
		c.surveys = c.KeptSurveys.take(c.pageName(c.PageToken()))
	}
	if result, ok := c.surveys.results[name].(T); ok {
		return result, nil
	}
	result, err := run()
	if err == nil {
		c.surveys.results[name] = result
	}
	return result, err
}

// PassSurveys keeps the call's surveys for the page with the given token, if there is one.
func (c *Call) PassSurveys(token string) {
	if c.surveys != nil && token != "" {
		c.KeptSurveys.keep(c.pageName(token), c.surveys)
	}
}

func (c *Call) pageName(token string) string { return c.Key.ID + " " + token + " " + c.Listing() }
