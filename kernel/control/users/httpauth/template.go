package httpauth

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"
)

const jsonType = "application/json"

// Template is the body of a request in the format of EMQX: a JSON object whose strings may have placeholders such as
// ${clientid}. It is immutable.
type Template struct{ fields map[string]any }

// placeholder also matches one that is not closed, so that it is refused.
var placeholder = regexp.MustCompile(`\$\{[^}]*\}?`)

// ParseUserBody parses the template of a login. An empty text selects the default.
func ParseUserBody(text string) (Template, error) {
	const standard = `{"clientid": "${clientid}", "username": "${username}", "password": "${password}"}`
	return parseTemplate(cmp.Or(text, standard), "${clientid}", "${username}", "${peerhost}", "${password}")
}

// ParseTopicBody parses the template of a question about a topic. An empty text selects the default.
func ParseTopicBody(text string) (Template, error) {
	const standard = `{"clientid": "${clientid}", "username": "${username}", "topic": "${topic}", "action": "${action}"}`
	return parseTemplate(cmp.Or(text, standard), "${clientid}", "${username}", "${peerhost}", "${topic}", "${action}", "${access}")
}

func parseTemplate(text string, known ...string) (t Template, err error) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if !json.Valid([]byte(text)) || decoder.Decode(&t.fields) != nil || t.fields == nil {
		return t, errors.New("must be a JSON object, with its placeholders inside strings")
	}

	expand(t.fields, func(found string) string {
		if !slices.Contains(known, found) {
			err = fmt.Errorf("cannot fill the placeholder %s; use %s", found, strings.Join(known, ", "))
		}
		return found
	})
	return t, err
}

// encode returns the body with the values of the placeholders, which are given by their names.
func (t Template) encode(values map[string]string, asForm bool) string {
	fields := expand(t.fields, func(found string) string { return values[strings.Trim(found, "${}")] })
	if !asForm {
		return toJSON(fields)
	}

	form := url.Values{}
	for name, value := range fields.(map[string]any) {
		text, isText := value.(string)
		if !isText {
			text = toJSON(value)
		}
		form.Set(name, text)
	}
	return form.Encode()
}

func toJSON(value any) string {
	text, _ := json.Marshal(value) // it was decoded from JSON
	return string(text)
}

// expand returns a copy of a JSON value with each placeholder replaced. It works on decoded strings and does not
// search the replacements, so a client's text can add neither a field nor a placeholder.
func expand(value any, replace func(found string) string) any {
	switch value := value.(type) {
	case string:
		return placeholder.ReplaceAllStringFunc(value, replace)
	case []any:
		list := make([]any, len(value))
		for i, item := range value {
			list[i] = expand(item, replace)
		}
		return list
	case map[string]any:
		fields := make(map[string]any, len(value))
		for name, item := range value {
			fields[placeholder.ReplaceAllStringFunc(name, replace)] = expand(item, replace)
		}
		return fields
	}
	return value
}

// ParseHeader parses a JSON object of fixed request headers. text may be empty. An error has none of the values.
func ParseHeader(text string) (http.Header, error) {
	var fields map[string]string
	if text != "" && json.Unmarshal([]byte(text), &fields) != nil {
		return nil, errors.New("must be a JSON object whose values are strings")
	}

	header := http.Header{}
	for name, value := range fields {
		switch {
		case !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value):
			return nil, fmt.Errorf("the header %q is not valid in HTTP", name)
		case placeholder.MatchString(value):
			return nil, fmt.Errorf("cannot fill the placeholder in the header %s; only a body can have placeholders", name)
		}
		header.Set(name, value)
	}

	mediaType, _, _ := strings.Cut(header.Get("Content-Type"), ";")
	if !slices.Contains([]string{"", jsonType, formType}, mediaType) {
		return nil, fmt.Errorf("the content type must be %s or %s", jsonType, formType)
	}
	return header, nil
}
