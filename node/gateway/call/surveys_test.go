package call

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/gateway/accesskey"
	"fleet/node/lib/testcheck"
)

func TestOnlyTheNextPageReusesASurvey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, runs := new(SurveyTable), 0
		read := func(key, filter, token, next string) int {
			c := &Call{KeptSurveys: table, Key: &accesskey.Key{ID: key}, Op: &Operation{Name: "List"}, Fields: map[string]any{"Filter": filter, "NextToken": token}}
			n, err := CacheAcrossPages(c, "count", func() (int, error) { runs++; return runs, nil })
			testcheck.NoError(t, err)
			c.PassSurveys(next)
			return n
		}
		want := func(what string, got, want int) {
			t.Helper()
			if got != want {
				t.Errorf("%s has survey %d, want %d", what, got, want)
			}
		}
		kept := func() int {
			table.mu.Lock()
			defer table.mu.Unlock()
			return len(table.kept)
		}
		want("the first page", read("a", "x", "", "2"), 1)
		want("another key", read("b", "x", "2", ""), 2)
		want("another filter", read("a", "y", "2", ""), 3)
		want("the second page", read("a", "x", "2", "3"), 1)
		want("a new listing", read("a", "x", "", "2"), 4)
		want("its second page", read("a", "x", "2", "3"), 4)
		time.Sleep(surveyLife - time.Second)
		want("its third page", read("a", "x", "3", "4"), 4)
		time.Sleep(2 * time.Second)
		want("a page after a minute", read("a", "x", "4", ""), 5)

		for i := range 2 * maxKeptSurveys {
			read("a", fmt.Sprint(i), "", "2")
		}
		want("the number of abandoned listings", kept(), maxKeptSurveys)
		time.Sleep(surveyLife)
		synctest.Wait()
		want("that number after a minute", kept(), 0)
	})
}
