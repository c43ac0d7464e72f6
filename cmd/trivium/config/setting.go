package config

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// Origins of a setting's value.
const (
	FromDefault = "default"
	FromFile    = "file"
	FromEnv     = "environment"
	FromFlag    = "flag"
)

// Setting is the declaration and current value of one setting.
type Setting struct {
	Name    string // section.key
	Flag    string // without dashes
	Env     string
	Default string
	About   string // plain text
	Arg     string // name of the flag's argument; "" uses the type
	Secret  bool
	// Advanced marks a setting that few installations need. A minor release may change or remove it.
	Advanced bool
	Origin   string // one of the From constants
	Where    string // file and line, variable name or flag

	field  reflect.Value
	choice []string // allowed values; nil allows any
	lo, hi string   // range; "" is unbounded
}

// Value returns the value as text, with secrets masked.
func (s *Setting) Value() string {
	v := format(s.field)
	if s.Secret && v != "" {
		return "********"
	}
	return v
}

// set parses and validates text. On error the previous value is kept.
func (s *Setting) set(text, origin, where string) error {
	// Tools that read YAML 1.1, such as Helm and Ansible, rewrite an unquoted off as false.
	if text == "false" && (s.field.Type() == reflect.TypeFor[Address]() || slices.Contains(s.choice, off)) {
		text = off
	}
	old := reflect.New(s.field.Type()).Elem()
	old.Set(s.field)
	err := parse(s.field, text)
	if err == nil {
		err = s.validate(text)
	}
	if err != nil {
		s.field.Set(old)
		return err
	}
	s.Origin, s.Where = origin, where
	return nil
}

func (s *Setting) validate(text string) error {
	if s.choice != nil && !slices.Contains(s.choice, text) {
		return fmt.Errorf("%q is not one of %s",
			text, strings.Join(slices.DeleteFunc(slices.Clone(s.choice), func(c string) bool { return c == "" }), ", "))
	}
	if (s.lo != "" && compare(s.field, s.lo) < 0) || (s.hi != "" && compare(s.field, s.hi) > 0) {
		if s.hi == "" {
			return fmt.Errorf("%s is less than %s", text, s.lo)
		}
		return fmt.Errorf("%s is not between %s and %s", text, s.lo, s.hi)
	}
	return nil
}

// settings applies the defaults to c and returns its settings in declaration order. It
// panics on an invalid default.
func settings(c *Config) []*Setting {
	var out []*Setting
	root := reflect.ValueOf(c).Elem()
	for i := range root.NumField() {
		if section := root.Type().Field(i).Tag.Get("key"); section != "" {
			out = append(out, sectionSettings(section, root.Field(i))...)
		}
	}
	return out
}

// sectionSettings applies the defaults to fields, the struct of one section, and returns that section's settings.
func sectionSettings(section string, fields reflect.Value) []*Setting {
	var out []*Setting
	for i := range fields.NumField() {
		tag := fields.Type().Field(i).Tag
		if tag.Get("key") == "" { // the field is derived from other settings, and cannot be set
			continue
		}

		s := newSetting(section, tag, fields.Field(i))
		if s.Default != "" {
			if err := s.set(s.Default, FromDefault, FromDefault); err != nil {
				panic("config: default of " + s.Name + ": " + err.Error())
			}
		}
		out = append(out, s)
	}
	return out
}

func newSetting(section string, tag reflect.StructTag, field reflect.Value) *Setting {
	key := tag.Get("key")
	s := &Setting{
		Name:     section + "." + key,
		Default:  tag.Get("default"),
		Flag:     tag.Get("flag"),
		Env:      envPrefix + strings.ToUpper(section+"_"+key),
		Secret:   tag.Get("secret") != "",
		Advanced: tag.Get("advanced") != "",
		Origin:   FromDefault,
		Where:    FromDefault,
		field:    field,
		lo:       tag.Get("min"),
		hi:       tag.Get("max"),
	}
	if s.Flag == "" {
		s.Flag = strings.ReplaceAll(section+"-"+key, "_", "-")
	}

	if c, ok := tag.Lookup("choice"); ok {
		s.choice = strings.Split(c, "|")
	}
	about := tag.Get("about")
	if _, rest, ok := strings.Cut(about, "''"); ok {
		s.Arg, _, _ = strings.Cut(rest, "''")
	}

	s.About = strings.ReplaceAll(about, "''", "")
	if len(s.choice) > 0 {
		s.Arg = strings.Join(slices.DeleteFunc(slices.Clone(s.choice), func(c string) bool { return c == "" }), "|")
	}
	return s
}
