package rest

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Version is the state of an object, as preconditions see it.
type Version struct {
	Object string // names the object in errors, as in "the user 'sam'"
	Exists bool
	// Settings is what the ETag covers. It is encoded as JSON, and must hold no counter, and a secret only as a keyed hash.
	Settings any
}

// ETag returns the entity tag of the settings, with its quotes. It is the same on every node.
func (v Version) ETag() string {
	text, _ := json.Marshal(v.Settings) // GET returns the same values
	sum := sha256.Sum256(text)
	return fmt.Sprintf(`"%x"`, sum[:16])
}

// Preconditions are the conditions in the headers of a request.
type Preconditions api.Preconditions

// Preconditions returns the conditions of a change. ok is false if it has none, or if the request only reads.
func (q *Request) Preconditions() (_ Preconditions, ok bool) {
	p := Preconditions{IfMatch: q.r.Header.Values(api.IfMatchHeader), IfNoneMatch: q.r.Header.Values(api.IfNoneMatchHeader)}
	return p, !q.Operation.IsRead() && len(p.IfMatch)+len(p.IfNoneMatch) > 0
}

// ConditionalPut is api.Declaration.ConditionalPut for the request's operation.
func (q *Request) ConditionalPut() *api.Declaration { return q.route.put }

// Check returns an error with the status 412 unless the conditions hold for v.
func (p Preconditions) Check(v Version) error {
	fail := func(kind, reason string) error {
		return NewError(http.StatusPreconditionFailed, kind, v.Object+" "+reason)
	}

	switch {
	case len(p.IfMatch) > 0 && !v.Exists:
		return fail(api.ErrorChanged, "no longer exists")
	case len(p.IfMatch) > 0 && !matches(p.IfMatch, v.ETag()):
		return fail(api.ErrorChanged, "has been changed since it was read")
	case v.Exists && matches(p.IfNoneMatch, v.ETag()):
		return fail(api.ErrorExists, "already exists")
	}
	return nil
}

// matches reports whether the values of a header list an entity tag, or *. It compares only the digits that ETag has
// written, because a proxy that compresses a response marks the tag as weak, or appends the encoding, as in "...-gzip".
func matches(values []string, etag string) bool {
	own := strings.TrimSuffix(etag, `"`)
	for _, value := range values {
		for tag := range strings.SplitSeq(value, ",") {
			tag = strings.TrimPrefix(strings.TrimSpace(tag), "W/")
			if tag == api.AnyETag || strings.HasPrefix(tag, own) {
				return true
			}
		}
	}
	return false
}

// refusePreconditions fails for a change that has conditions which its operation would ignore.
func (q *Request) refusePreconditions() error {
	if _, ok := q.Preconditions(); ok && q.ConditionalPut() == nil {
		return BadRequest("this request takes neither If-Match nor If-None-Match; nothing was changed")
	}
	return nil
}
