package rest

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// decode fills a request and q.Options. It reports whether the client asks for a dry run that lists the objects that
// the change would stop (see api.ListsStops).
func (q *Request) decode(request reflect.Value) (listsStops bool, err error) {
	query, err := url.ParseQuery(q.r.URL.RawQuery)
	if mayIgnore := q.Operation.Lenient && q.Operation.IsRead(); err != nil && !mayIgnore {
		return false, BadRequest("the query is not properly percent-encoded")
	}
	if !q.Operation.IsRead() {
		if err := q.takeDiscardOptions(query); err != nil {
			return false, err
		}
		if listsStops, err = q.takeDryRun(query); err != nil {
			return false, err
		}
	}

	if err := cmp.Or(q.refuseUnknownParameters(query), q.refusePreconditions()); err != nil {
		return false, err
	}
	if err := q.setParameters(request, q.route.parameters, query); err != nil {
		return false, err
	}
	if err := q.setOptions(query); err != nil {
		return false, err
	}
	return listsStops, q.decodeBody(request)
}

// takes reports whether the operation has a query parameter.
func (r *route) takes(name string) bool {
	isNamed := func(p api.Parameter) bool { return p.In == api.InQuery && p.Name == name }
	return slices.ContainsFunc(r.parameters, isNamed) || slices.ContainsFunc(r.options, isNamed)
}

func (q *Request) refuseUnknownParameters(query url.Values) error {
	if q.Operation.Lenient {
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(query)) {
		if q.route.takes(name) {
			continue
		}

		var known []string
		for _, p := range slices.Concat(q.route.parameters, q.route.options) {
			if p.In == api.InQuery {
				known = append(known, p.Name)
			}
		}
		if q.Operation.DryRun == api.ListsStops {
			known = append(known, api.DryRunParameter)
		}
		return BadRequest(fmt.Sprintf("unknown query parameter %.100q; %s", name, describeChoice(known)))
	}
	return nil
}

// describeChoice lists the known names, for the end of an error about an unknown name.
func describeChoice(known []string) string {
	if len(known) == 0 {
		return "this request takes none"
	}
	return "this request takes " + strings.Join(known, ", ")
}

func (q *Request) setParameters(request reflect.Value, parameters []api.Parameter, query url.Values) error {
	for _, p := range parameters {
		var values []string
		switch p.In {
		case api.InPath:
			if value, ok := q.PathParameter(p.Name); ok {
				values = []string{value}
			}
		case api.InQuery:
			values = query[p.Name]
		case api.InHeader:
			values = q.r.Header.Values(p.Name)
			if p.Field.Type.Kind() != reflect.Slice { // a proxy may repeat a header
				values = values[:min(len(values), 1)]
			}
		}

		if len(values) == 0 {
			continue
		}
		if err := q.setParameter(request.FieldByIndex(p.Field.Index), values); err != "" {
			return BadRequest(p.Name + " " + err)
		}
	}
	return nil
}

// setParameter sets a field to the values of its parameter, or says what is wrong with them. An empty value counts as
// absent, unless the field is a pointer.
func (q *Request) setParameter(field reflect.Value, values []string) (problem string) {
	text := values[0]
	switch {
	case field.Kind() == reflect.Slice:
		field.Set(reflect.ValueOf(values))
		return ""
	case len(values) > 1 && !q.Operation.Lenient:
		return "must not be repeated"
	case field.Kind() == reflect.Pointer:
		field.Set(reflect.New(field.Type().Elem()))
		field = field.Elem()
	case text == "":
		return ""
	}

	switch {
	case field.Kind() == reflect.String:
		field.SetString(text)
	case field.Kind() == reflect.Bool && q.Operation.Lenient:
		field.SetBool(text == "true") // as in RabbitMQ
	case field.Kind() == reflect.Bool:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return "must be true or false"
		}
		field.SetBool(b)
	case field.CanUint():
		n, err := strconv.ParseUint(text, 10, field.Type().Bits())
		if err != nil {
			return "must be a number"
		}
		field.SetUint(n)
	default:
		n, err := strconv.ParseInt(text, 10, field.Type().Bits())
		if err != nil {
			return "must be an integer"
		}
		field.SetInt(n)
	}
	return ""
}

// setOptions decodes the options of a list or an object. Unless the operation is lenient, they must name fields
// of the response.
func (q *Request) setOptions(query url.Values) error {
	options, row := reflect.ValueOf(&q.Options).Elem(), q.Operation.Item()
	if row == nil {
		options, row = reflect.ValueOf(&q.Options.Selection).Elem(), q.Operation.Response
	}

	err := q.setParameters(options, q.route.options, query)
	switch {
	case err != nil && q.Operation.Lenient: // only numbers can be invalid
		return BadRequest("Pagination parameters are invalid")
	case err != nil || q.Operation.Lenient:
		return err
	}

	for _, column := range append(strings.Split(q.Options.Columns, ","), q.Options.Sort) {
		if column != "" && !hasField(row, strings.Split(column, ".")) {
			return BadRequest(fmt.Sprintf("unknown field %.100q in sort or columns", column))
		}
	}
	return nil
}
