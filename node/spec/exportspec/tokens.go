package exportspec

// Some vendors put a customer's token in the path or query of a repository's URL. A request
// cannot omit it: the URL is needed to download, and hosts find their indexes by it.

import (
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

var (
	serverAndRest = lazyregexp.New(`://([^/?]+)(.*)`)
	namedToken    = lazyregexp.New(`(?i)(\$\{?\w*(token|secret|password|auth)|[?&][\w-]*(token|secret|password|auth|key|sig|signature)=)`)
	uuid          = lazyregexp.New(`(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)
	longWord      = lazyregexp.New(`[A-Za-z0-9]{16,}`)
)

// ServersWithTokens returns the sorted servers whose URLs in the request seem to contain a token.
func (r *Request) ServersWithTokens() (servers []string) {
	for _, s := range r.Systems {
		for _, url := range s.everyURL() {
			expanded := WithoutUser(ExpandVariables(url, s.Variables))
			m := serverAndRest.FindStringSubmatch(expanded)
			if m == nil {
				continue
			}

			// namedToken matches a variable such as $token or a query such as ?key=, so it needs
			// the URL as it was written.
			server, pathAndQuery := m[1], m[2]
			if namedToken.MatchString(url) || looksRandom(pathAndQuery) {
				servers = append(servers, server)
			}
		}
	}

	slices.Sort(servers)
	return slices.Compact(servers)
}

// everyURL is like URLs, but includes mirrors and keys.
func (s *Sources) everyURL() (urls []string) {
	for _, list := range s.Lists {
		urls = append(urls, list.URL, list.Mirror)
	}
	for _, repo := range s.Repositories {
		for _, key := range append([]string{"gpgkey"}, RPMURLKeys...) {
			urls = append(urls, SplitURLs(repo.Settings[key])...)
		}
	}
	return urls
}

// looksRandom reports whether a text has a UUID, or a long word with digits.
func looksRandom(text string) bool {
	return uuid.MatchString(text) || slices.ContainsFunc(longWord.FindAllString(text, -1), func(word string) bool {
		return strings.ContainsAny(word, "0123456789")
	})
}
