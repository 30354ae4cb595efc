package workload

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// pythonPackages are the parts of the standard library that are copied, beside its single modules.
var pythonPackages = strings.Fields("asyncio collections concurrent email http importlib json logging multiprocessing re unittest urllib xml")

const pythonImports = "import argparse, asyncio, decimal, email.mime.multipart, http.server, json, logging.handlers, " +
	"tarfile, unittest, urllib.request, xml.dom.minidom; print(asyncio.__file__)"

// python starts Python with its library on the mount, as from a shared environment.
type python struct {
	interpreter, library string
}

// locate finds the real interpreter, because the one in PATH may be a slow wrapper.
func (p *python) locate(ctx context.Context) error {
	if p.interpreter != "" {
		return nil
	}
	out, err := execute(ctx, "/", nil, nil, "python3", "-c", "import sys, sysconfig; print(sys.executable); print(sysconfig.get_path('stdlib'))")
	p.interpreter, p.library, _ = strings.Cut(strings.TrimSpace(string(out)), "\n")
	return err
}

// install copies the library to dir, and compiles it.
func (p *python) install(ctx context.Context, dir string) error {
	if err := p.locate(ctx); err != nil {
		return err
	}
	library := os.DirFS(p.library)
	err := fs.WalkDir(library, ".", func(name string, entry fs.DirEntry, err error) error {
		top, _, _ := strings.Cut(name, "/")
		switch {
		case err != nil || name == ".":
			return err
		case entry.IsDir() && (entry.Name() == "__pycache__" || !slices.Contains(pythonPackages, top)):
			return fs.SkipDir
		case entry.IsDir():
			return os.Mkdir(filepath.Join(dir, name), 0o755)
		case filepath.Ext(name) != ".py":
			return ctx.Err()
		}
		source, err := fs.ReadFile(library, name)
		if err != nil {
			return err
		}
		return create(filepath.Join(dir, name), source)
	})
	if err != nil {
		return err
	}
	return p.start(ctx, dir)
}

func (p *python) start(ctx context.Context, dir string) error {
	if err := p.locate(ctx); err != nil {
		return err
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	env := []string{"PYTHONPATH=" + dir, "PYTHONDONTWRITEBYTECODE=", "PYTHONPYCACHEPREFIX="}
	out, err := execute(ctx, "/", env, nil, p.interpreter, "-S", "-c", pythonImports)
	if err == nil && !strings.HasPrefix(string(out), dir) {
		return fmt.Errorf("%w: Python does not find its library in %s", ErrStale, dir)
	}
	return err
}
