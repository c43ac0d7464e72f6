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

// A change must not be made for a client that believes to have asked for a dry run. So even a lenient operation
// refuses whatever resembles that request and is not where and how the operation takes it.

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

// refuseDryRuns returns an error if one of the names resembles a dry run. kind says what they are.
func refuseDryRuns(kind string, names iter.Seq[string]) error {
	for name := range names {
		if resemblesDryRun(name) {
			return BadRequest(fmt.Sprintf("this request does not take the %s %.100s; nothing was changed", kind, name))
		}
	}
	return nil
}

// takeDryRun checks how the query and the headers of a change ask for a dry run. It reports whether the response
// is the list of stops, and removes the parameter from query unless the request has a field for it.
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
