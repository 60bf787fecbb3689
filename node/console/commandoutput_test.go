package console

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"

	"fleet/node/api/client"
)

// unresponsiveVoter holds each request until it is canceled.
type unresponsiveVoter struct{}

func (unresponsiveVoter) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

// A frame that is never received would block the page's confirmations, which arrive after it.
func TestDownloadReceivesStrayFrames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSocket(t.Context())
		defer s.close()
		go func() {
			c := &caller{api: client.InProcess(unresponsiveVoter{})}
			if err := commandDownload(s.ctx, c, commandStreamRef{}, nil, s); !errors.Is(err, context.Canceled) {
				t.Errorf("the download ended with %v", err)
			}
		}()

		s.deliver(0, frame{Text: "{}"})
		s.deliver(1, frame{Text: "{}"})
		if s.ctx.Err() != nil {
			t.Error("a frame blocked the socket until it was closed")
		}
	})
}
