package deploy

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// This file renders the chart and writes the files and variables of a container, so that CI can validate
// the configuration of more variants than kubernetes_test.go installs.

const chart = deployDir + "/helm/trivium"

// manifest holds the fields that the tests read, of all kinds that the chart renders.
type manifest struct {
	Kind     string
	Metadata struct{ Name string }
	Data     map[string]string
	Spec     struct {
		// StatefulSet
		Replicas int
		Template struct {
			Metadata struct{ Annotations map[string]string }
			Spec     struct {
				InitContainers []container `yaml:"initContainers"`
				Containers     []container
				Volumes        []volume
			}
		}
		// Service
		Ports []servicePort
		// ServiceMonitor
		Endpoints []struct{ Port string }
		// NetworkPolicy
		Ingress []struct {
			Ports []struct{ Port int }
			From  []any
		}
		// Ingress
		Rules []struct {
			HTTP struct {
				Paths []struct {
					Backend struct {
						Service struct {
							Name string
							Port struct{ Name string }
						}
					}
				}
			}
		}
	}
}

type servicePort struct {
	Name       string
	Port       int
	TargetPort string `yaml:"targetPort"`
}

type keyRef struct{ Name, Key string }

type volume struct {
	Name      string
	ConfigMap struct{ Name string } `yaml:"configMap"`
	Secret    struct {
		SecretName string `yaml:"secretName"`
	}
}

type container struct {
	Args []string
	Env  []struct {
		Name, Value string
		ValueFrom   struct {
			SecretKeyRef keyRef `yaml:"secretKeyRef"`
			FieldRef     struct {
				FieldPath string `yaml:"fieldPath"`
			} `yaml:"fieldRef"`
		} `yaml:"valueFrom"`
	}
	Ports []struct {
		Name          string
		ContainerPort int `yaml:"containerPort"`
	}
	ReadinessProbe struct {
		HTTPGet struct{ Port string } `yaml:"httpGet"`
	} `yaml:"readinessProbe"`
	VolumeMounts []struct {
		Name        string
		MountPath   string `yaml:"mountPath"`
		SubPath     string `yaml:"subPath"`
		SubPathExpr string `yaml:"subPathExpr"`
	} `yaml:"volumeMounts"`
}

// ports returns the container's ports by name.
func (c container) ports() map[string]int {
	ports := map[string]int{}
	for _, p := range c.Ports {
		ports[p.Name] = p.ContainerPort
	}
	return ports
}

// release is a rendered chart. Its manifests are keyed by KIND/NAME.
type release struct {
	t         *testing.T
	manifests map[string]manifest
}

// helm returns the command line that renders the chart with the given values file.
func helm(t *testing.T, values string) []string {
	t.Helper()
	path, err := exec.LookPath("helm")
	if err != nil {
		cache, _ := os.UserCacheDir()
		path, err = exec.LookPath(filepath.Join(cache, "trivium", "helm", "bin", "helm"))
	}

	if err != nil {
		harness.Missing(t, "helm")
	}
	file := t.TempDir() + "/values.yaml"
	write(t, file, values)
	return []string{path, "template", "trivium", chart, "--kube-version", "1.31.0", "--values", file}
}

// render renders the chart into a namespace that has the Secrets "server" and "own".
func render(t *testing.T, values string) *release {
	t.Helper()
	r := &release{t: t, manifests: map[string]manifest{}}
	authority := harness.NewAuthority(t)
	cert, key := authority.Server("server", "*.example.com")
	r.addSecret("server", map[string]string{"tls.crt": read(t, cert), "tls.key": read(t, key)})
	r.addSecret("own", map[string]string{
		"username":         "prometheus",
		"password":         "secret",
		"definitions.json": "{}",
		"ca.pem":           read(t, authority.CA),
	})

	for dec := yaml.NewDecoder(bytes.NewReader(run(t, nil, helm(t, values)...))); ; {
		var m manifest
		err := dec.Decode(&m)
		if errors.Is(err, io.EOF) {
			return r
		}
		harness.Must(t, err)
		r.manifests[m.Kind+"/"+m.Metadata.Name] = m
	}
}

func (r *release) addSecret(name string, files map[string]string) {
	secret := manifest{Data: map[string]string{}}
	for key, text := range files {
		secret.Data[key] = base64.StdEncoding.EncodeToString([]byte(text))
	}
	r.manifests["Secret/"+name] = secret
}

func (r *release) get(name string) manifest {
	r.t.Helper()
	m, ok := r.manifests[name]
	if !ok {
		r.t.Fatalf("the release has no %s", name)
	}
	return m
}

func (r *release) secret(ref keyRef) string {
	r.t.Helper()
	text, err := base64.StdEncoding.DecodeString(r.get("Secret/" + ref.Name).Data[ref.Key])
	if err != nil || len(text) == 0 {
		r.t.Fatalf("key %s of Secret %s: got %q, %v; want a value", ref.Key, ref.Name, text, err)
	}
	return string(text)
}

func (r *release) broker() container {
	return r.get("StatefulSet/trivium").Spec.Template.Spec.Containers[0]
}

// volumeFiles returns the files of a ConfigMap or Secret volume, and none for other volumes.
func (r *release) volumeFiles(name string) map[string]string {
	files := map[string]string{}
	for _, v := range r.get("StatefulSet/trivium").Spec.Template.Spec.Volumes {
		switch {
		case v.Name != name:
		case v.ConfigMap.Name != "":
			return r.get("ConfigMap/" + v.ConfigMap.Name).Data
		case v.Secret.SecretName != "":
			for key := range r.get("Secret/" + v.Secret.SecretName).Data {
				files[key] = r.secret(keyRef{v.Secret.SecretName, key})
			}
		}
	}
	return files
}

// create writes the files of container c of the pod with the given ordinal. It returns the
// container's root, environment and command line.
func (r *release) create(c container, ordinal int) (root string, env, argv []string) {
	r.t.Helper()
	root = r.t.TempDir()

	fields := map[string]string{
		"metadata.labels['apps.kubernetes.io/pod-index']": strconv.Itoa(ordinal),
		"metadata.labels['topology.kubernetes.io/zone']":  "zone-" + strconv.Itoa(ordinal),
	}

	var variables []string // pairs of $(NAME) and value
	expand := func(text string) string { return strings.NewReplacer(variables...).Replace(text) }
	for _, v := range c.Env {
		value := cmp.Or(chroot(root, expand(v.Value)), fields[v.ValueFrom.FieldRef.FieldPath])
		if ref := v.ValueFrom.SecretKeyRef; ref.Name != "" {
			value = r.secret(ref)
		}
		variables = append(variables, "$("+v.Name+")", value)
		env = append(env, v.Name+"="+value)
	}

	for _, m := range c.VolumeMounts {
		only := m.SubPath + expand(m.SubPathExpr)
		for name, text := range r.volumeFiles(m.Name) {
			switch only {
			case "":
				write(r.t, root+m.MountPath+"/"+name, chroot(root, text))
			case name:
				write(r.t, root+m.MountPath, text)
			}
		}
	}

	argv = []string{harness.Binary(r.t)}
	for _, arg := range c.Args {
		argv = append(argv, chroot(root, arg))
	}
	return root, env, argv
}

// privateKeys returns the names of the cluster's key files that a container can read.
func privateKeys(t *testing.T, root string) (names []string) {
	t.Helper()
	paths, err := filepath.Glob(root + "/etc/trivium/certs/*.pem")
	harness.Must(t, err)
	for _, path := range paths {
		if strings.Contains(read(t, path), "PRIVATE KEY") {
			names = append(names, filepath.Base(path))
		}
	}
	return names
}
