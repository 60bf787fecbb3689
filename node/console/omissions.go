package console

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
)

const (
	// omittedHeader names the objects that a response leaves out, as URL-escaped text.
	omittedHeader = "Fleet-Omitted"

	// maxOmittedNames keeps the header within the limits of proxies.
	maxOmittedNames = 5
)

// serveWithOmissions is serve for a call from the page. A read continues past the objects that a
// newer release stored, and names them in a header, which the page shows as a banner.
func (u *user) serveWithOmissions(ctx context.Context, route Route, body []byte, header http.Header) (any, error) {
	omissions := new(operator.Omissions)
	if isRead := route.stale; isRead {
		ctx, omissions = operator.WithOmissions(ctx)
	}

	result, err := u.serve(ctx, route, body)
	if fleet.NewerObject.In(err) {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err).WithHint("a newer release stored it: upgrade fleet where the console runs")
	}

	all := omissions.All()
	var names []string
	for _, omitted := range first(all, maxOmittedNames) {
		names = append(names, omitted.Noun+" "+omitted.Name)
	}
	if more := len(all) - len(names); more > 0 {
		names = append(names, operator.Count(more, "other"))
	}
	if len(names) > 0 {
		header.Set(omittedHeader, url.PathEscape(strings.Join(names, ", ")))
	}
	return result, err
}
