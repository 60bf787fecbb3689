package console

import (
	"context"

	"fleet/node/system/browser"
)

// OpenBrowser logs the user's browser in, and returns when the link has been used or has expired.
func (s *Server) OpenBrowser(ctx context.Context, getenv func(string) string) error {
	link, used := s.LoginLink()
	return browser.Open(ctx, getenv, link, used)
}
