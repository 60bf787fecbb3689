package exportspec

// Some vendors put a customer's token in the path or query of a repository's URL. A request
// cannot omit it: the URL is needed to download, and hosts find their indexes by it. A bundle has
// only digests of such URLs, and messages hide the token.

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

	// remoteURL matches a URL in a message. The groups are its server, and the rest.
	remoteURL = lazyregexp.New(`(://[^\s/?]+)([^\s'"]*)`)

	urlPart      = lazyregexp.New(`[^/?&]+`)
	tokenInQuery = lazyregexp.New(`(?i)([?&][\w-]*(?:token|secret|password|auth|key|sig|signature)=)[^&]+`)
)

const hiddenToken = "***"

// WithoutCredentials removes the user name and password from each URL in a message, and hides what
// seems to be a token. The server always stays visible.
func WithoutCredentials(text string) string {
	return remoteURL.ReplaceAllStringFunc(WithoutUser(text), func(match string) string {
		m := remoteURL.FindStringSubmatch(match)
		rest := tokenInQuery.ReplaceAllString(m[2], "${1}"+hiddenToken)
		return m[1] + urlPart.ReplaceAllStringFunc(rest, func(part string) string {
			if looksRandom(part) {
				return hiddenToken
			}
			return part
		})
	})
}

// Tokens are those of a request. The messages of package managers can have them outside a URL, as in
// the name of a file.
type Tokens []string

// Tokens returns what seem to be tokens in the request's URLs and variables.
func (r *Request) Tokens() (tokens Tokens) {
	const minLength = 6 // a shorter value would match ordinary words
	for _, s := range r.Systems {
		for name, value := range s.Variables {
			if namedToken.MatchString("$"+name) && len(value) >= minLength {
				tokens = append(tokens, value)
			}
		}
		for _, url := range s.everyURL() {
			if m := serverAndRest.FindStringSubmatch(ExpandVariables(url, s.Variables)); m != nil {
				tokens = append(tokens, randomWords(m[2])...)
			}
		}
	}
	slices.Sort(tokens)
	return slices.Compact(tokens)
}

// Hide is like WithoutCredentials, but also hides the tokens wherever they are.
func (t Tokens) Hide(text string) string {
	text = WithoutCredentials(text)
	for _, token := range t {
		text = strings.ReplaceAll(text, token, hiddenToken)
	}
	return text
}

// BeforeToken returns the directory of a URL that is above its token, or the URL if it has none.
func BeforeToken(url string) string {
	before, _, hasToken := strings.Cut(WithoutCredentials(url), hiddenToken)
	if !hasToken {
		return url
	}
	before, _, _ = strings.Cut(before, "?")
	return before[:strings.LastIndex(before, "/")+1]
}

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

func looksRandom(text string) bool { return len(randomWords(text)) > 0 }

// randomWords returns the UUIDs in a text, and its long words with digits.
func randomWords(text string) []string {
	hasNoDigit := func(word string) bool { return !strings.ContainsAny(word, "0123456789") }
	return append(uuid.FindAllString(text, -1), slices.DeleteFunc(longWord.FindAllString(text, -1), hasNoDigit)...)
}
