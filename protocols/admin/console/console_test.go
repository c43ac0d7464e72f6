package console

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"strings"
	"testing"
)

func get(url string, header ...string) *httptest.ResponseRecorder {
	mux := http.NewServeMux()
	Register(mux)
	r, w := httptest.NewRequest(http.MethodGet, url, nil), httptest.NewRecorder()
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	mux.ServeHTTP(w, r)
	return w
}

func TestServe(t *testing.T) {
	page := get("/")
	if policy := page.Header().Get("Content-Security-Policy"); page.Code != http.StatusOK ||
		!strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
		t.Errorf("GET /: got %d with policy %q, want 200 with a strict policy", page.Code, policy)
	}
	if got := get("/", "If-None-Match", page.Header().Get("ETag")).Code; got != http.StatusNotModified {
		t.Errorf("GET / with its ETag: got %d, want 304", got)
	}

	for _, url := range []string{prefix, prefix + "lib", prefix + "missing.js", prefix + "..%2Fconsole.go"} {
		if got := get(url).Code; got != http.StatusNotFound {
			t.Errorf("GET %s: got %d, want 404", url, got)
		}
	}
}

// Every file has a content type, and everything that a file loads is embedded too.
func TestReferencesAreEmbedded(t *testing.T) {
	references := map[string]*regexp.Regexp{
		".js":   regexp.MustCompile(`(?:\bfrom ?|\bimport\()["']([^"']+\.js)["']`),
		".css":  regexp.MustCompile(`(?:url\(|@import )["']?([^"'):]+(?:://[^"')]+)?)["')]`),
		".html": regexp.MustCompile(`(?:src|href)="(?:console/)?([^"]+)"`),
	}
	err := fs.WalkDir(static, "static", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		w := get(prefix + strings.TrimPrefix(name, "static/"))
		if w.Code != http.StatusOK || w.Header().Get("Content-Type") == "" {
			t.Errorf("%s: got %d with content type %q, want 200 with a type", name, w.Code, w.Header().Get("Content-Type"))
		}

		if pattern, ok := references[path.Ext(name)]; ok {
			for _, m := range pattern.FindAllStringSubmatch(w.Body.String(), -1) {
				if _, err := fs.Stat(static, path.Join(path.Dir(name), m[1])); err != nil {
					t.Errorf("%s loads %q, which is not embedded", name, m[1])
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
