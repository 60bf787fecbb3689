package ssmsessions

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSessionTokenExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for age, valid := range map[time.Duration]bool{sessionConnectTimeout: true, sessionConnectTimeout + 1: false} {
			s := new(liveSession)
			token := s.newToken()
			time.Sleep(age)
			if s.redeem(token) != valid || s.redeem(token) || s.redeem("") {
				t.Errorf("after %s, expected the token to be valid once: %t", age, valid)
			}
		}
	})
}

func TestSessionLimits(t *testing.T) {
	table := newSessionTable()
	fill := func(key string) (n int) {
		for table.places.Acquire(key) {
			n++
		}
		return n
	}
	if a, b, c := fill("a"), fill("b"), fill("c"); a != 64 || b != 64 || c != 0 {
		t.Errorf("the keys got %d, %d and %d sessions", a, b, c)
	}
	table.places.Release("b")
	if a, c := fill("a"), fill("c"); a != 0 || c != 1 {
		t.Errorf("after one session ended, the keys got %d and %d more", a, c)
	}
}
