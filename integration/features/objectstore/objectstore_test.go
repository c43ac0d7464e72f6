// Package objectstore tests the S3 client against a real server, and the in-memory store against the same rules.
package objectstore

import (
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/objectstore/objectstoretest"
	"github.com/trivium-mq/trivium/storage/objectstore/s3"
)

func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func checkStore(t *testing.T, s objectstore.Store) {
	ctx := t.Context()
	const digits = "0123456789"
	harness.Must(t, objectstore.PutBytes(ctx, s, "a/b/digits", []byte(digits)))
	harness.Must(t, objectstore.PutBytes(ctx, s, "a/empty", nil))
	harness.Must(t, s.Copy(ctx, "a/b/digits", "b/copy"))
	for _, c := range []struct {
		key            string
		offset, length int64
		want           string
	}{
		{"b/copy", 0, -1, digits}, {"b/copy", 0, 1, "0"}, {"b/copy", 3, 2, "34"},
		{"b/copy", 7, -1, "789"}, {"b/copy", 8, 5, "89"},
		{"b/copy", 3, 0, ""}, {"b/copy", 10, 1, ""}, {"a/empty", 0, -1, ""}, {"a/empty", 0, 5, ""},
	} {
		r, err := s.Get(ctx, c.key, c.offset, c.length)
		harness.Must(t, err)
		got, err := io.ReadAll(r)
		if err = errors.Join(err, r.Close()); err != nil || string(got) != c.want {
			t.Errorf("Get(%s, %d, %d) = %q, %v, want %q", c.key, c.offset, c.length, got, err, c.want)
		}
	}

	info, err := s.Stat(ctx, "b/copy")
	if err != nil || info.Size != 10 || info.Checksum != sha256.Sum256([]byte(digits)) || info.Modified.IsZero() {
		t.Errorf("Stat of a copy = %+v, %v, want the size and checksum of its source", info, err)
	}
	wantError(t, "Put with a wrong checksum",
		s.Put(ctx, "a/bad", strings.NewReader(digits), 10, objectstore.Checksum{1}), objectstore.ErrChecksum)

	var keys []string
	harness.Must(t, s.List(ctx, "a/", func(i objectstore.Info) error {
		keys = append(keys, i.Key)
		return nil
	}))

	if want := []string{"a/b/digits", "a/empty"}; !slices.Equal(keys, want) {
		t.Errorf("List = %q, want %q", keys, want)
	}

	harness.Must(t, s.Delete(ctx, "b/copy"))
	harness.Must(t, s.Delete(ctx, "b/copy"))
	_, err = s.Stat(ctx, "b/copy")
	wantError(t, "Stat of a deleted object", err, objectstore.ErrNotFound)

	_, err = s.Get(ctx, "b/copy", 0, -1)
	wantError(t, "Get of a deleted object", err, objectstore.ErrNotFound)
	wantError(t, "Copy of a deleted object", s.Copy(ctx, "b/copy", "b/other"), objectstore.ErrNotFound)
}

func TestMemoryStore(t *testing.T) { checkStore(t, objectstoretest.NewMemory()) }

func TestS3(t *testing.T) {
	server := s3server.Start(t)
	open := func(t *testing.T, bucket string) objectstore.Store {
		s, err := s3.New(s3.Config{Bucket: bucket, Prefix: "/folder/", Endpoint: server.Endpoint})
		harness.Must(t, err)
		return s
	}

	checkStore(t, open(t, s3server.Bucket))
	stat := func(s objectstore.Store) error {
		_, err := s.Stat(t.Context(), "a/empty")
		return err
	}

	wantError(t, "Stat in a missing bucket", stat(open(t, "missing")), objectstore.ErrUnavailable)
	wantError(t, "Stat outside the prefix", stat(server.Store()), objectstore.ErrNotFound)

	t.Run("wrong credentials are not shown", func(t *testing.T) {
		t.Setenv("AWS_SECRET_ACCESS_KEY", "wrong-secret")
		_, err := objectstore.GetBytes(t.Context(), open(t, s3server.Bucket), "a/empty", 1)
		wantError(t, "Get", err, objectstore.ErrUnavailable)
		if text := fmt.Sprint(err); strings.Contains(text, "wrong-secret") || strings.Contains(text, s3server.AccessKey) {
			t.Errorf("the error shows credentials: %s", text)
		}
	})

	t.Run("credentials from the shared file", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "credentials")
		harness.Must(t, os.WriteFile(file,
			fmt.Appendf(nil, "[default]\naws_access_key_id=%s\naws_secret_access_key=%s\n",
				s3server.AccessKey, s3server.SecretKey), 0o600))
		t.Setenv("AWS_ACCESS_KEY_ID", "")
		t.Setenv("AWS_SECRET_ACCESS_KEY", "")
		t.Setenv("AWS_PROFILE", "")
		t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
		harness.Must(t, stat(open(t, s3server.Bucket)))
	})

	t.Run("credentials of the container", func(t *testing.T) {
		role := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"AccessKeyId": %q, "SecretAccessKey": %q, "Expiration": "2100-01-01T00:00:00Z"}`,
				s3server.AccessKey, s3server.SecretKey)
		}))
		defer role.Close()
		t.Setenv("AWS_ACCESS_KEY_ID", "")
		t.Setenv("AWS_SECRET_ACCESS_KEY", "")
		t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
		t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", role.URL)
		harness.Must(t, stat(open(t, s3server.Bucket)))
	})

	s := open(t, s3server.Bucket)
	server.Stop()
	wantError(t, "Stat during an outage", stat(s), objectstore.ErrUnavailable)
	server.Start()
	harness.Must(t, stat(s))
}

func TestBrokenDownloadIsNotTheEndOfTheObject(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "10")
		w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
		fmt.Fprint(w, "01234")
	}))
	defer server.Close()
	t.Setenv("AWS_ACCESS_KEY_ID", s3server.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", s3server.SecretKey)
	s, err := s3.New(s3.Config{Bucket: s3server.Bucket, Endpoint: server.URL, Region: "us-east-1"})
	harness.Must(t, err)

	got, err := objectstore.GetBytes(t.Context(), s, "key", 10)
	if string(got) != "01234" || !errors.Is(err, objectstore.ErrUnavailable) || errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %q, %v, want five bytes and only ErrUnavailable", got, err)
	}
}

func TestEndpointIsVerifiedWithTheCAFile(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	t.Setenv("AWS_ACCESS_KEY_ID", s3server.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", s3server.SecretKey)

	ca := filepath.Join(t.TempDir(), "ca.pem")
	harness.Must(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	for file, want := range map[string]error{"": objectstore.ErrUnavailable, ca: nil} {
		s, err := s3.New(s3.Config{Bucket: s3server.Bucket, Endpoint: server.URL, Region: "us-east-1", CAFile: file})
		harness.Must(t, err)
		wantError(t, fmt.Sprintf("Delete with the CA file %q", file), s.Delete(t.Context(), "key"), want)
	}
}
