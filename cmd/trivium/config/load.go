package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v4"

	"github.com/trivium-mq/trivium/storage/textfile"
	"github.com/trivium-mq/trivium/storage/textfile/yamllimit"
)

const envPrefix = "TRIVIUM_"

// reservedEnv lists the TRIVIUM_ variables that are not settings. The CLI reads them, except
// TRIVIUM_BIN, which names this program for the scripts that start it.
var reservedEnv = map[string]bool{
	"CONFIG":        true,
	"BIN":           true,
	"URL":           true,
	"USER":          true,
	"PASSWORD":      true,
	"PASSWORD_FILE": true,
	"TOKEN":         true,
	"PROFILE":       true,
}

// Loaded is a configuration together with the origin of each value.
type Loaded struct {
	Config   Config
	Settings []*Setting
	Warnings Problems // the problems that do not prevent startup
	byName   map[string]*Setting
	flags    *Flags
	environ  []string
}

func newLoaded() *Loaded {
	l := &Loaded{byName: map[string]*Setting{}}
	l.Settings = settings(&l.Config)
	for _, s := range l.Settings {
		l.byName[s.Name] = s
	}
	return l
}

// Flags collects settings from the command line. Call Register before parsing, then pass
// the Flags to Load.
type Flags struct {
	file string
	dev  bool
	set  []flagArg
}

// flagArg is one flag from the command line.
type flagArg struct{ name, text string }

// SectionAnnotation is the key of the pflag annotation that holds the section of a flag's setting.
const SectionAnnotation = "section"

// AdvancedAnnotation is the key of the pflag annotation that marks the flag of an advanced setting.
const AdvancedAnnotation = "advanced"

// Register adds --config, --dev and a flag for every setting.
func (f *Flags) Register(to *pflag.FlagSet) {
	to.StringVar(&f.file, "config", "", "YAML configuration `file` (default $TRIVIUM_CONFIG)")
	to.BoolVar(&f.dev, "dev", false, "run for development: temporary data, and guest and anonymous clients from any address")
	for _, s := range newLoaded().Settings {
		about := s.About
		if s.Default != "" {
			about += " (default " + s.Default + ")"
		}
		v := to.VarPF(&flagValue{to: f, setting: s}, s.Flag, "", about)
		section, _, _ := strings.Cut(s.Name, ".")
		v.Annotations = map[string][]string{SectionAnnotation: {section}}
		if s.Advanced {
			v.Annotations[AdvancedAnnotation] = nil
		}
		if s.field.Kind() == reflect.Bool {
			v.NoOptDefVal = "true"
		}
	}
}

// Path returns the configuration file from --config or TRIVIUM_CONFIG, or "" if there is none.
func (f *Flags) Path(environ []string) string {
	if f.file != "" {
		return f.file
	}
	for _, kv := range environ {
		if file, ok := strings.CutPrefix(kv, envPrefix+"CONFIG="); ok {
			return file
		}
	}
	return ""
}

// flagValue is a pflag.Value that records its argument for Load.
type flagValue struct {
	to      *Flags
	setting *Setting
}

func (v *flagValue) String() string { return "" }
func (v *flagValue) Set(text string) error {
	v.to.set = append(v.to.set, flagArg{v.setting.Name, text})
	return nil
}

func (v *flagValue) Type() string {
	if v.setting.Arg != "" {
		return v.setting.Arg
	}
	switch t := v.setting.field.Type().String(); t {
	case "time.Duration":
		return "duration"
	case "int", "string", "bool":
		return t
	case "config.Bytes":
		return "size"
	default:
		return "value"
	}
}

// Load applies the file, the environment and the flags over the defaults, in that order,
// and validates the result. A non-nil error has type Problems.
func Load(f *Flags, environ []string) (*Loaded, error) {
	l := newLoaded()
	l.flags = f
	l.environ = environ
	p := &problems{loaded: l}
	if file := f.Path(environ); file != "" {
		l.loadFile(file, p)
	}

	l.loadEnv(environ, p)
	l.warnOfForeignVariables(environ, p)
	for _, g := range f.set {
		s := l.byName[g.name]
		if err := s.set(g.text, FromFlag, "--"+s.Flag); err != nil {
			p.at("--"+s.Flag, s.Name, "%v", err)
		}
	}

	l.Config.Dev = f.dev
	l.readSecretFiles(p)
	l.refuseVariableReferences(p)
	l.defaultClusterListen()
	l.spareNewestMessages()
	l.Config.check(p)
	l.Warnings = slices.DeleteFunc(slices.Clone(p.all), func(one Problem) bool { return !one.Warning })
	return l, p.err()
}

// IsSet reports whether the file, the environment or a flag gives a value to a setting, such as "disk.low".
func (l *Loaded) IsSet(name string) bool { return l.byName[name].Origin != FromDefault }

// File returns the path of the configuration file, or "" if there is none.
func (l *Loaded) File() string { return l.flags.Path(l.environ) }

// Reload calls Load with the same arguments, which reads the file again. It does not change l.
func (l *Loaded) Reload() (*Loaded, error) { return Load(l.flags, l.environ) }

// Differences returns the sorted names of the settings that differ between l and other, or that only one of the two
// has.
func (l *Loaded) Differences(other *Loaded) (names []string) {
	for _, s := range slices.Concat(l.Settings, other.Settings) {
		a, b := l.byName[s.Name], other.byName[s.Name]
		if a == nil || b == nil || format(a.field) != format(b.field) {
			names = append(names, s.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (l *Loaded) loadFile(path string, p *problems) {
	content, err := os.ReadFile(path)
	if err != nil {
		p.at(path, "", "%v", errors.Unwrap(err))
		return
	}
	text, err := textfile.DecodeStrictly(content)
	if err != nil {
		p.at(path, "", "%v", err)
		return
	}

	var doc, more yaml.Node
	dec := yaml.NewDecoder(bytes.NewReader(text))
	if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
		return
	} else if err != nil {
		p.at(path, "", "%s", oneLine(err))
		return
	}

	if err := yamllimit.CheckAliases(&doc); err != nil {
		p.at(path, "", "%v", err)
		return
	}
	if dec.Decode(&more) == nil {
		p.at(fmt.Sprintf("%s:%d", path, more.Line), "", "the file must contain only one YAML document")
	}
	for section := range pairs(path, "", doc.Content[0], p) {
		l.addIssuer(section.name)
		l.addCA(section.name)
		known := false
		for _, s := range l.Settings {
			known = known || strings.HasPrefix(s.Name, section.name+".")
		}
		if !known {
			p.at(section.where, "", "unknown section %s", section.name)
			continue
		}

		for key := range pairs(path, section.name, section.value, p) {
			l.fileSetting(section.name, key, p)
		}
	}
}

// addSection declares the settings of a section that the file names, such as client_ca.devices.
func (l *Loaded) addSection(section string, fields reflect.Value) {
	for _, s := range sectionSettings(section, fields) {
		s.Env = strings.NewReplacer(".", "_", "-", "_").Replace(s.Env)
		l.Settings = append(l.Settings, s)
		l.byName[s.Name] = s
	}
}

func (l *Loaded) fileSetting(section string, key entry, p *problems) {
	name := section + "." + key.name
	s, ok := l.byName[name]
	if !ok {
		p.at(key.where, "", "unknown key %s", name)
		return
	}

	read := scalar
	if s.field.Type() == reflect.TypeFor[JSONObject]() && key.value.Kind == yaml.MappingNode {
		read = mappingAsJSON
	}
	text, err := read(key.value)
	if err == nil {
		err = s.set(text, FromFile, key.where)
	}
	if err != nil {
		p.at(key.where, name, "%v", err)
	}
}

// entry is one key and value of a YAML mapping.
type entry struct {
	name, where string
	value       *yaml.Node
}

// pairs yields the entries of a mapping.
func pairs(path, name string, n *yaml.Node, p *problems) func(func(entry) bool) {
	return func(yield func(entry) bool) {
		if n.Kind == yaml.AliasNode {
			n = n.Alias
		}
		if n.Kind == yaml.ScalarNode && n.Tag == "!!null" {
			return // an empty section
		}
		if n.Kind != yaml.MappingNode {
			p.at(fmt.Sprintf("%s:%d", path, n.Line), name, "must be a mapping of keys to values")
			return
		}

		seen := map[string]bool{}
		for i := 0; i+1 < len(n.Content); i += 2 {
			e := entry{name: n.Content[i].Value, where: fmt.Sprintf("%s:%d", path, n.Content[i].Line), value: n.Content[i+1]}
			if seen[e.name] {
				p.at(e.where, "", "duplicate key %s", e.name)
				continue
			}
			seen[e.name] = true
			if !yield(e) {
				return
			}
		}
	}
}

func mappingAsJSON(n *yaml.Node) (string, error) {
	if err := yamllimit.CheckKeys(n); err != nil {
		return "", err
	}

	var fields map[string]any
	if err := n.Decode(&fields); err != nil {
		return "", err
	}
	text, err := json.Marshal(fields)
	return string(text), err
}

// scalar returns a YAML value as text. List elements are joined with commas.
func scalar(n *yaml.Node) (string, error) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	switch {
	case n.Kind == yaml.ScalarNode && n.Tag == "!!null":
		return "", errors.New("has no value")
	case n.Kind == yaml.ScalarNode:
		return n.Value, nil
	case n.Kind == yaml.SequenceNode:
		var parts []string
		for _, e := range n.Content {
			text, err := scalar(e)
			if err != nil {
				return "", err
			}
			parts = append(parts, text)
		}
		return strings.Join(parts, ","), nil
	}

	return "", errors.New("must be a value or a list")
}

// serviceVariable matches the NAME=VALUE pairs that Kubernetes injects for each Service in
// the namespace. They have our prefix if the Service's name starts with "trivium".
var serviceVariable = regexp.MustCompile(
	`^\w+_(SERVICE_HOST=|SERVICE_PORT(_\w+)?=|PORT=(tcp|udp|sctp)://|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?=)`)

// loadEnv applies TRIVIUM_SECTION_KEY variables. An unknown variable with the prefix is an
// error, so that typos are noticed.
func (l *Loaded) loadEnv(environ []string, p *problems) {
	byEnv := map[string]*Setting{}
	for _, s := range l.Settings {
		byEnv[s.Env] = s
	}

	for _, kv := range environ {
		name, value, _ := strings.Cut(kv, "=")
		rest, ok := strings.CutPrefix(name, envPrefix)
		if !ok || reservedEnv[rest] {
			continue
		}

		s, ok := byEnv[name]
		if !ok {
			if !serviceVariable.MatchString(kv) {
				p.at("environment", "", "unknown setting %s", name)
			}
			continue
		}

		if err := s.set(value, FromEnv, name); err != nil {
			p.at(name, s.Name, "%v", err)
		}
	}
}

// oneLine joins the lines of an error, since start-up errors are one line.
func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }
