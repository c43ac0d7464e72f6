package rest

import (
	"fmt"
	"iter"
	"maps"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// A change must never be made for a client that believes it has asked for a dry run. So even a lenient operation
// refuses any parameter, header or field that resembles dry_run, unless the operation takes it in exactly that place
// and form.

// resemblesDryRun reports whether a name is dry_run, possibly misspelled.
func resemblesDryRun(name string) bool {
	letters := strings.Map(func(r rune) rune {
		if !unicode.IsLetter(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, name)

	hasOneMistake := strings.HasPrefix(letters, "d") && strings.HasSuffix(letters, "run") && len(letters) <= len("dryrun")+1
	return strings.HasPrefix(letters, "dry") || strings.Contains(letters, "dryrun") || hasOneMistake
}

// refuseDryRuns returns an error if one of the names resembles a dry run. kind says what the names are, such as "field"
// or "header".
func refuseDryRuns(kind string, names iter.Seq[string]) error {
	for name := range names {
		if resemblesDryRun(name) {
			return BadRequest(fmt.Sprintf("this request does not take the %s %.100s; nothing was changed", kind, name))
		}
	}
	return nil
}

// takeDryRun checks how the query and the headers of a change ask for a dry run. It reports whether to respond with the
// objects that the change would stop (see api.ListsStops). It removes the parameter from query unless the request has a
// field for it.
func (q *Request) takeDryRun(query url.Values) (listsStops bool, err error) {
	values, given := query[api.DryRunParameter]
	if given && !slices.Equal(values, []string{"true"}) && !slices.Equal(values, []string{"false"}) {
		return false, BadRequest(api.DryRunParameter + " must be true or false")
	}

	isAsked := given && values[0] == "true"
	listsStops = isAsked && q.Operation.DryRun == api.ListsStops
	if !isAsked || listsStops {
		delete(query, api.DryRunParameter)
	}

	unknown := maps.Clone(query)
	maps.DeleteFunc(unknown, func(name string, _ []string) bool { return q.route.takes(name) })
	if err := refuseDryRuns("query parameter", maps.Keys(unknown)); err != nil {
		return false, err
	}
	return listsStops, refuseDryRuns("header", maps.Keys(q.r.Header))
}

// RefuseDryRun returns an error if the name of a form's field resembles a dry run.
func RefuseDryRun(field string) error {
	return refuseDryRuns("field", slices.Values([]string{field}))
}
