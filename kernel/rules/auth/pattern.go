package auth

import (
	"regexp"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth/pattern"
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

// match reports whether the pattern matches s. One that takes too long is aborted and does not.
func (p matcher) match(s string) (matched, aborted bool) {
	if p.deferred != nil {
		p = p.deferred()
	}
	if p.cache != nil {
		p = p.cache.load(p.text)
	}
	if p.all || p.re == nil {
		return p.all, false
	}
	return p.re.Match(s)
}

// CheckPattern returns CodeInvalid unless text can be a permission.
func CheckPattern(text string) error {
	if len(text) > MaxPattern {
		return kernel.Errorf(kernel.CodeInvalid, "permission", text[:32]+"...", "a pattern is at most %d bytes long", MaxPattern)
	}
	if _, err := pattern.Check(expand(text, "", "", "", regexp.QuoteMeta)); err != nil {
		return kernel.Errorf(kernel.CodeInvalid, "permission", text, "invalid regular expression: %v", err)
	}
	return nil
}

func matchesAll(text string) bool { return text == ".*" || text == "^.*" || text == ".*$" }

// compile gives a pattern its meaning as a permission (RabbitMQ's): it matches
// anywhere in a name, the empty one the empty name only.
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

// get returns a pattern that the caller may keep. An invalid one matches nothing.
func (c *patterns) get(text string) matcher {
	p := c.load(text)
	if p.size() > maxHeld {
		return matcher{cache: c, text: text}
	}
	return p
}

// load returns a compiled pattern, and evicts arbitrary others to make room for it.
func (c *patterns) load(text string) matcher {
	c.mu.Lock()
	p, ok := c.kept[text]
	c.mu.Unlock()
	if ok {
		return p
	}
	p, _ = compile(text) // without the lock, which all tenants need
	c.mu.Lock()
	defer c.mu.Unlock()
	if other, ok := c.kept[text]; ok {
		return other
	}
	c.bytes += p.size()
	for key, old := range c.kept {
		if c.bytes <= cacheBytes {
			break
		}
		c.bytes -= old.size()
		delete(c.kept, key)
	}
	if c.kept == nil {
		c.kept = make(map[string]matcher)
	}
	c.kept[text] = p
	return p
}

// size estimates the memory of a cached matcher in bytes.
func (p matcher) size() int {
	if p.re == nil {
		return MaxPattern
	}
	return p.re.Size()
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

// levelKey converts an MQTT topic name or filter to the text that topic permissions
// are matched against. It is the routing key, except that a literal "." or "*" stays
// distinct from a level separator or "+". MQTT names contain no NUL.
var levelKey = strings.NewReplacer("/", ".", ".", "/", "+", "*", "*", "\x00")

// quoteLevel returns an expression that matches value within one level of a levelKey.
// As in Mosquitto's ACL patterns, a value with a wildcard or separator matches nothing.
func quoteLevel(value string) string {
	if strings.ContainsAny(value, "+#/\x00") {
		return matchNothing
	}
	return regexp.QuoteMeta(levelKey.Replace(value))
}

// quoteBinding returns an expression that matches value in a binding key. A value
// that would be a wildcard there matches nothing.
func quoteBinding(value string) string {
	for word := range strings.SplitSeq(value, ".") {
		if word == "*" || word == "#" {
			return matchNothing
		}
	}
	return regexp.QuoteMeta(value)
}
