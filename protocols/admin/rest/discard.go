package rest

import (
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

const maxDiscardParameter = "max_discard"

// discardOptions are the parameters of an operation with api.Declaration.Discards.
type discardOptions struct {
	api.DiscardGuard
	onlyCounts bool // the request asks for the preview instead of the change
}

// HandleDiscard adds an operation that has api.Declaration.Discards. preview must change nothing. It is called only for
// a request with dry_run=count or max_discard, so any other request works even if the messages cannot be counted.
// A handler that learns the true number of discarded messages sets api.DiscardedHeader itself.
func HandleDiscard[C, Req, Resp any](
	router *Router[C],
	op api.Operation[Req, Resp],
	preview func(C, *Req) (*api.DiscardPreview, error),
	handler func(C, *Req) (Resp, error),
) {
	if !op.Discards {
		panic(op.Route + " is not declared to discard")
	}

	router.add(op.Declaration, func(c C, q *Request, request any) (func() error, error) {
		count := func() (*api.DiscardPreview, error) { return preview(c, request.(*Req)) }
		if q.discard.onlyCounts {
			counted, err := count()
			return func() error {
				WriteJSON(q.w, http.StatusOK, counted)
				return nil
			}, err
		}

		counted, err := q.checkDiscard(count)
		if err != nil {
			return nil, err
		}

		response, err := handler(c, request.(*Req))
		if err == nil && counted != nil && !counted.AtMost && q.Header().Get(api.DiscardedHeader) == "" {
			q.Header().Set(api.DiscardedHeader, strconv.FormatInt(counted.Messages, 10))
		}
		return func() error { return q.Respond(response) }, err
	})
}

// MaxDiscard returns the most messages that the client has agreed to lose, or api.AnyNumber. The router has compared that with
// the preview. A handler that can check it together with its change does so too.
func (q *Request) MaxDiscard() int64 {
	if agreed := q.discard.MaxDiscard; agreed != nil {
		return *agreed
	}
	return api.AnyNumber
}

// WouldDiscard returns the error of a handler whose own check of MaxDiscard has failed. preview may be nil.
func (q *Request) WouldDiscard(preview *api.DiscardPreview) error {
	return wouldDiscard(fmt.Sprintf("stopped, because more than %d messages would be lost", q.MaxDiscard()), preview)
}

func wouldDiscard(reason string, preview *api.DiscardPreview) error {
	return &Error{Status: http.StatusConflict, Kind: "would_discard", Reason: reason, Preview: preview}
}

// checkDiscard returns an error if count finds more messages than the client has agreed to lose. It also returns the
// preview, or nil if it was not needed and is not known.
func (q *Request) checkDiscard(count func() (*api.DiscardPreview, error)) (*api.DiscardPreview, error) {
	agreed := q.discard.MaxDiscard
	if agreed == nil {
		return nil, nil
	}

	q.Audit(map[string]any{maxDiscardParameter: *agreed})
	counted, err := count()
	switch {
	case *agreed == api.AnyNumber && err != nil:
		return nil, nil
	case err != nil:
		return nil, err
	case *agreed == api.AnyNumber || counted.Messages <= *agreed:
		return counted, nil
	}

	reason := fmt.Sprintf("nothing was changed, because the number of messages that would be lost is %d, and not at most %d",
		counted.Messages, *agreed)
	return nil, wouldDiscard(reason, counted)
}

// takeDiscardOptions moves the options of a discarding operation from the query of a change to q.discard. Like a dry
// run, a limit that would have no effect is refused even by a lenient operation.
func (q *Request) takeDiscardOptions(query url.Values) error {
	if q.Operation.Discards {
		guard := reflect.ValueOf(&q.discard.DiscardGuard).Elem()
		if err := q.setParameters(guard, api.Parameters(guard.Type()), query); err != nil {
			return err
		}
		if agreed := q.discard.MaxDiscard; agreed != nil && *agreed < api.AnyNumber {
			return BadRequest(maxDiscardParameter + " must be a number of messages, or -1 for any")
		}
		delete(query, maxDiscardParameter)

		dryRun, isGiven := query[api.DryRunParameter]
		switch {
		case slices.Equal(dryRun, []string{api.CountDryRun}):
			q.discard.onlyCounts = true
			delete(query, api.DryRunParameter)
		case isGiven && q.Operation.DryRun == api.RefusesDryRun && !slices.Equal(dryRun, []string{"false"}):
			return BadRequest("the dry run of this request is dry_run=count; nothing was changed")
		}
	}

	withoutSeparators := strings.NewReplacer("_", "", "-", "")
	for name := range query {
		if strings.HasPrefix(withoutSeparators.Replace(strings.ToLower(name)), "maxdiscard") {
			return BadRequest(fmt.Sprintf("this request does not take the query parameter %.100s; nothing was changed", name))
		}
	}
	return nil
}
