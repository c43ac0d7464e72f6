package config

import (
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"strings"

	"go.yaml.in/yaml/v4"
)

// WriteYAML writes all settings as a configuration file, with the origin of each value in
// a comment. Secrets are masked.
func (l *Loaded) WriteYAML(w io.Writer) error {
	section := ""
	for _, s := range l.Settings {
		name, key := s.sectionAndKey()
		if name != section {
			if _, err := fmt.Fprintf(w, "%s:\n", name); err != nil {
				return err
			}
			section = name
		}

		value, err := yaml.Marshal(s.typed())
		if err != nil {
			return fmt.Errorf("%s: %w", s.Name, err)
		}
		if _, err := fmt.Fprintf(w, "  %s: %s # %s\n", key, strings.TrimSpace(string(value)), s.Where); err != nil {
			return err
		}
	}
	return nil
}

// jsonSetting is the JSON form of a setting.
type jsonSetting struct {
	Value any    `json:"value"`
	From  string `json:"from"`
	Where string `json:"where"`
}

// WriteJSON writes all settings as {"section":{"key":{"value":…,"from":…,"where":…}}}.
func (l *Loaded) WriteJSON(w io.Writer) error {
	out := map[string]map[string]jsonSetting{}
	for _, s := range l.Settings {
		section, key := s.sectionAndKey()
		if out[section] == nil {
			out[section] = map[string]jsonSetting{}
		}
		out[section][key] = jsonSetting{s.typed(), s.Origin, s.Where}
	}
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(out)
}

// sectionAndKey splits the setting's name. The name of a section may contain a dot.
func (s *Setting) sectionAndKey() (section, key string) {
	i := strings.LastIndexByte(s.Name, '.')
	return s.Name[:i], s.Name[i+1:]
}

// typed returns the value as an int, bool, list or string.
func (s *Setting) typed() any {
	switch f := s.field; {
	case s.Secret:
		return s.Value()
	case f.Kind() == reflect.Slice:
		return list(split(s.Value()))
	case f.Type() == reflect.TypeFor[int](), f.Kind() == reflect.Bool:
		return f.Interface()
	}
	return s.Value()
}

// list is a string list that is written on one line in YAML.
type list []string

// MarshalYAML implements yaml.Marshaler.
func (l list) MarshalYAML() (any, error) {
	n := &yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
	for _, text := range l {
		e := &yaml.Node{}
		e.SetString(text)
		n.Content = append(n.Content, e)
	}
	return n, nil
}

// MarshalJSON encodes an empty list as [] rather than null.
func (l list) MarshalJSON() ([]byte, error) { return json.Marshal(append([]string{}, l...)) }
