package access

import (
	"regexp"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access/pattern"
)

const (
	// MaxPattern is the longest pattern of a permission in bytes.
	MaxPattern = 4096
	// cacheBytes limits the memory of the cached patterns of all tenants.
	cacheBytes = 32 << 20
	// maxHeld is the size of the largest pattern that a connection keeps outside the cache.
	maxHeld = 16 << 10
)

// matcher is a compiled permission. The zero value matches nothing.
type matcher struct {
	all   bool
	empty bool // only the empty name matches
	re    *pattern.Pattern

	// A pattern larger than maxHeld is looked up for each match instead.
	cache *patterns
	text  string

	deferred func() matcher // replaces the other fields if set
}

// match reports whether the pattern matches s. A match that takes too long is aborted, and counts as no
// match.
func (m matcher) match(s string) (matched, aborted bool) {
	if m.deferred != nil {
		m = m.deferred()
	}
	if m.cache != nil {
		m = m.cache.load(m.text)
	}
	if m.all || m.re == nil {
		return m.all, false
	}
	return m.re.Match(s)
}

// CheckPattern returns CodeInvalid unless text can be a permission.
func CheckPattern(text string) error {
	if len(text) > MaxPattern {
		return kernel.Errorf(kernel.CodeInvalid, "permission", text[:32]+"...", "a pattern is at most %d bytes long", MaxPattern)
	}
	if _, err := pattern.Check(expand(text, "", "", "", quoteLiteral)); err != nil {
		return kernel.Errorf(kernel.CodeInvalid, "permission", text, "invalid regular expression: %v", err)
	}
	return nil
}

func matchesAll(text string) bool { return text == ".*" || text == "^.*" || text == ".*$" }

// compile compiles the pattern of a permission. As in RabbitMQ, a pattern matches anywhere in a name, and the
// empty pattern matches only the empty name.
func compile(text string) (matcher, error) {
	if matchesAll(text) {
		return matcher{all: true}, nil
	}
	if text == "" {
		text = "^$"
	}
	re, err := pattern.Compile(text)
	if err != nil {
		return matcher{}, err
	}
	return matcher{re: re, empty: text == "^$"}, nil
}

// patterns caches compiled patterns. It is safe for concurrent use.
type patterns struct {
	mu    sync.Mutex
	kept  map[string]matcher
	bytes int
}

// get returns a matcher that the caller may keep. An invalid pattern matches nothing.
func (ps *patterns) get(text string) matcher {
	m := ps.load(text)
	if m.size() > maxHeld {
		return matcher{cache: ps, text: text}
	}
	return m
}

// load returns a compiled pattern, and evicts arbitrary others to make room for it.
func (ps *patterns) load(text string) matcher {
	ps.mu.Lock()
	m, ok := ps.kept[text]
	ps.mu.Unlock()

	if ok {
		return m
	}
	m, _ = compile(text) // without the lock, which all tenants need

	ps.mu.Lock()
	defer ps.mu.Unlock()

	if other, ok := ps.kept[text]; ok {
		return other
	}
	ps.bytes += m.size()

	for key, old := range ps.kept {
		if ps.bytes <= cacheBytes {
			break
		}
		ps.bytes -= old.size()
		delete(ps.kept, key)
	}

	if ps.kept == nil {
		ps.kept = make(map[string]matcher)
	}
	ps.kept[text] = m
	return m
}

// size estimates the memory of a cached matcher in bytes.
func (m matcher) size() int {
	if m.re == nil {
		return MaxPattern
	}
	return m.re.Size()
}

// expand replaces the variables of a permission with the expressions that
// quote returns for their values. Without a client id {client_id} stays as it is.
func expand(text, user, tenant, client string, quote func(string) string) string {
	if !strings.Contains(text, "{") {
		return text
	}
	pairs := []string{"{username}", quote(user), "{vhost}", quote(tenant)}
	if client != "" {
		pairs = append(pairs, "{client_id}", quote(client))
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// matchNothing is a regular expression that no text matches.
const matchNothing = `(?:\b\B)`

// levelKey converts an MQTT topic name or filter to the text that topic permissions are matched against. That
// text is the routing key, except that a literal "." or "*" stays distinct from a level separator or "+". For
// example, "dev/1.2/+" gives "dev.1/2.*". A literal "*" becomes NUL, which no MQTT name contains.
var levelKey = strings.NewReplacer("/", ".", ".", "/", "+", "*", "*", "\x00")

// quoteLiteral returns an expression that matches value. It also escapes dashes, which would form a range where a
// pattern has the variable within brackets, as in [{client_id}].
func quoteLiteral(value string) string {
	return strings.ReplaceAll(regexp.QuoteMeta(value), "-", `\-`)
}

// quoteLevel returns an expression that matches value within one level of a levelKey.
// As in Mosquitto's ACL patterns, a value with a wildcard or separator matches nothing.
func quoteLevel(value string) string {
	if strings.ContainsAny(value, "+#/\x00") {
		return matchNothing
	}
	return quoteLiteral(levelKey.Replace(value))
}

// quoteBinding returns an expression that matches value in a binding key. A value
// that would be a wildcard there matches nothing.
func quoteBinding(value string) string {
	for word := range strings.SplitSeq(value, ".") {
		if word == "*" || word == "#" {
			return matchNothing
		}
	}
	return quoteLiteral(value)
}
