package document

import (
	"cmp"
	"errors"
	"io/fs"
	"net/url"
	"path"
	"strings"
	"unicode"

	"fleet/node/lib/lazyregexp"
)

// Repository is a download from Git.
type Repository struct {
	URL      string // without credentials
	Protocol string // https, http, ssh, git or file
	Origin   string // SCHEME://HOST[:PORT], the only server that gets the password; only for http and https

	Branch, Commit string // at most one is set; if both are empty, the default branch is used
	Path           string // a file or directory in the repository; "" is the whole clone

	User, Password, SSHKey string // may be secret placeholders
	SkipHostKeyChecking    bool
}

const fullCommitLen = 40 // hexadecimal digits of a SHA-1 hash

var (
	// scpAddress matches Git's short form of an SSH URL: [USER@]HOST:PATH, or [USER@][IPv6]:PATH.
	scpAddress = lazyregexp.New(`^([\w.][\w.-]*@)?(\w[\w.-]*|\[[0-9a-fA-F:]+\]):[^:]+$`)
	gitHubName = lazyregexp.New(`^[\w.-]+$`)
	commitID   = lazyregexp.New(`^[0-9a-fA-F]{7,64}$`)
	refPrefix  = lazyregexp.New(`^refs/(heads|tags|remotes/origin)/`)
)

// parseRepository reads the input sourceInfo of a download step. Its keys depend on the source type:
//
//	Git:     {"repository": "git@example.com:ops/app.git", "getOptions": "branch:main"}
//	GitHub:  {"owner": "ops", "repository": "app", "path": "scripts", "tokenInfo": "..."}
//
// Its errors quote no value, which could be a credential.
func parseRepository(gitHub bool, info map[string]string) (*Repository, error) {
	r := &Repository{
		URL:                 strings.TrimSpace(info["repository"]),
		User:                info["username"],
		Password:            info["password"],
		SSHKey:              info["privateSSHKey"],
		SkipHostKeyChecking: strings.EqualFold(info["skipHostKeyChecking"], "true"),
	}

	// A GitHub source always selects a path. If it names none, that is ".".
	if info["path"] != "" || gitHub {
		r.Path = path.Clean("./" + info["path"])
		if !fs.ValidPath(r.Path) {
			return nil, errors.New("path must be inside the repository")
		}
	}

	if gitHub {
		owner := strings.TrimSpace(info["owner"])
		name := strings.TrimSpace(info["repository"])
		if !gitHubName.MatchString(owner) || !gitHubName.MatchString(name) {
			return nil, errors.New("owner and repository must be names, as in github.com/OWNER/REPOSITORY")
		}
		r.URL = "https://github.com/" + owner + "/" + strings.TrimSuffix(name, ".git") + ".git"

		// GitHub takes a token as the password, with this conventional user name.
		r.Password = info["tokenInfo"]
		if r.Password != "" {
			r.User = "x-access-token"
		}
	}

	if err := r.parseOptions(info["getOptions"]); err != nil {
		return nil, err
	}
	if err := r.parseURL(); err != nil {
		return nil, err
	}

	hasLogin := r.User != "" || r.Password != ""
	usesHTTP := r.Origin != ""
	unencrypted := r.Protocol == "http" || r.Protocol == "git"
	pinned := len(r.Commit) >= fullCommitLen // a full hash protects the content even without encryption
	allowsInsecure := strings.EqualFold(info["allowInsecureDownload"], "true")

	switch {
	case r.SSHKey != "" && r.Protocol != "ssh":
		return nil, errors.New("privateSSHKey requires an SSH repository URL")
	case hasLogin && !usesHTTP:
		return nil, errors.New("username and password require an HTTPS repository URL")
	case unencrypted && !pinned && !allowsInsecure:
		return nil, errors.New("the repository URL is not encrypted: use https or ssh, give a full commitID, or set allowInsecureDownload")
	}
	return r, nil
}

// parseOptions sets r.Branch from "branch:NAME", or r.Commit from "commitID:HASH". NAME can be a
// full ref: "refs/heads/main" means "main".
func (r *Repository) parseOptions(options string) error {
	key, value, _ := strings.Cut(options, ":")
	key = strings.TrimSpace(key)
	value = strings.TrimSpace(value)
	branch := refPrefix.ReplaceAllString(value, "")
	isValidBranch := branch != "" && !strings.ContainsAny(value, ": \t\r\n")

	switch {
	case key == "" && value == "":
		// Use the default branch.
	case strings.EqualFold(key, "commitID") && commitID.MatchString(value):
		r.Commit = value
	case strings.EqualFold(key, "branch") && isValidBranch:
		r.Branch = branch
	default:
		return errors.New("getOptions must be either branch:NAME or commitID:HASH")
	}
	return nil
}

// parseURL validates r.URL and sets r.Protocol. For http and https, it also sets r.Origin and
// removes the user name from r.URL.
func (r *Repository) parseURL() error {
	invalid := errors.New("repository must be a URL such as https://HOST/PATH or git@HOST:PATH, or an absolute path")
	switch {
	case strings.ContainsFunc(r.URL, unicode.IsControl):
		return invalid
	case strings.HasPrefix(r.URL, "/"):
		r.Protocol = "file"
		return nil
	case !strings.Contains(r.URL, "://") && scpAddress.MatchString(r.URL):
		r.Protocol = "ssh"
		return nil
	}

	u, err := url.Parse(r.URL)
	if err != nil {
		return invalid
	}
	isSupported := canonicalSpelling([]string{"https", "http", "ssh", "git", "file"}, u.Scheme) != ""
	if !isSupported {
		return invalid
	}
	if u.Host == "" && u.Scheme != "file" {
		return invalid
	}
	if _, set := u.User.Password(); set {
		return errors.New("the repository URL contains a password, which logs would show: use username and password")
	}

	r.Protocol = u.Scheme
	if strings.HasPrefix(u.Scheme, "http") {
		// Move the user name out of the URL, because some servers take a token there.
		r.User = cmp.Or(r.User, u.User.Username())
		u.User = nil
		r.URL = u.String()
		r.Origin = u.Scheme + "://" + u.Host
	}
	return nil
}
