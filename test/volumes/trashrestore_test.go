package volumes

import (
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

func TestRestoreHarmsNoDatabaseOrRepository(t *testing.T) {
	testsize.Timers(t) // a restore takes a pause between removals for the end of an rm -rf
	cluster.NeedsProgram(t, "sqlite3")
	cluster.NeedsProgram(t, "git")
	s := newTrashScene(t, cluster.Options{})
	s.sh(`
		distrifs trash set :/ --keep 1h; mkdir app; echo figures >app/report
		sqlite3 app/db 'create table t(x)' 'begin' 'insert into t values (1)' ".shell date --iso-8601=ns >$LOCAL/then" 'commit' 'insert into t values (2)'
		then=$(tr , . <$LOCAL/then); rm app/report
		whole() { test "$(ls app | xargs)" = "db report"; test $(sqlite3 app/db 'select count(*) from t') = 2; }
		fails /app/report distrifs trash restore app --at $then; test "$(ls app)" = db
		says "note: /app/db-journal" distrifs trash restore app --at $then --yes; whole
		rm -rf app; distrifs trash restore app; whole
		fails "only by name" distrifs trash restore app; whole
		rm -rf app; distrifs trash restore app --at $then; whole

		mkdir wal; sqlite3 wal/db '.dbconfig no_ckpt_on_close on' 'pragma journal_mode=wal' 'create table t(x)' 'insert into t values (1)'
		rm wal/db-wal wal/db-shm wal/db; rmdir wal; distrifs trash restore wal; test -s wal/db-wal
		rm wal/db-wal wal/db; distrifs trash restore wal/db; test $(sqlite3 wal/db 'select count(*) from t') = 1

		git() { command git -C repo -c user.name=a -c user.email=a@example.com "$@"; }
		mkdir repo; git init -q; echo 1 | tee repo/{file,Cargo.lock}; git add .; git commit -qm one
		touch repo/.git/index.lock; then=$(date --iso-8601=ns | tr , .); rm repo/.git/index.lock repo/file
		distrifs trash restore repo --at $then --yes; test -z "$(git status -s)$(find repo/.git -name '*.lock')"
		rm -rf repo/*; distrifs trash restore repo; test -z "$(git status -s)"
		rm -rf repo; distrifs trash restore repo; git commit -qm two --allow-empty; test -z "$(git status -s)"
		touch app/busy; rm app/busy; sync app`)
	if done, err := s.Client().RestoreTrash(t.Context(), "/app", client.RestoreOptions{}); proto.KindOf(err) != proto.NotEmpty || done.Names > 0 {
		t.Errorf("a restore that nobody confirmed: %+v, %v", done, err)
	}
}

func TestRestoreReportsWhatIsMissing(t *testing.T) {
	s := newTrashScene(t, cluster.Options{})
	s.sh(`
		distrifs trash set :/ --keep 1h --max 1M; chmod 777 .; cp $(which distrifs) .
		mkdir -p d/sub; touch d/sub/{a,b}; head -c 2M /dev/zero >d/large; rm -r d; distrifs trash purge d/sub/a
		while distrifs trash list d | grep large >/dev/null; do sleep 0.2; done`)
	leader := s.Leader()
	leader.Kill()
	leader.Launch()
	s.WaitMasters()
	s.sh(`
		if distrifs trash restore d --json >$LOCAL/json 2>$LOCAL/errors; then false; fi; test -e d/sub/b
		grep 'missing: /d: 1 name' $LOCAL/errors; grep 'missing: /d/sub: 1 name' $LOCAL/errors; grep '"path": "/d/sub"' $LOCAL/json
		rm -r d; mkdir -p e/roots; touch e/roots/file; chown 1001 e; rm -r e
		fails "missing: /e/roots: 1 name that was in it is not yours" as 1001 ./distrifs trash restore :/e`)
}

func TestTrashOutlivesTheParentsOfItsVolume(t *testing.T) {
	s := newTrashScene(t, cluster.Options{})
	s.sh(`
		mkdir -p a/b/v/sub; distrifs volume create a; distrifs trash set a/b/v --keep 1h
		distrifs policy set a/b/v/sub --replicas 2
		echo data >a/b/v/sub/f; ln a/b/v/sub/f a/b/v/link
		back() {
			says /a/b/v/sub/f distrifs trash list :/a/b/v; distrifs trash restore :/a/b/v
			test "$(stat -c %h a/b/v/link) $(cat $OTHER/a/b/v/sub/f)" = "2 data"; says "replicas 2, min" distrifs policy get :/a/b/v/sub
		}
		remove() { distrifs volume remove a/b/v --yes; }
		distrifs volume remove a --yes; back
		remove; rm -rf a; back
		remove; mkdir a/new; mv -T a/new a/b; back
		remove; distrifs rm -r a; mkdir a; back
		touch a/unkept; remove; rm -rf a; fails "missing: /a: 1 name" distrifs trash restore :/a
		remove; rm -rf a; mkdir -p a/b/v; back
		distrifs fsck
		distrifs trash set a/b/v --keep 1h; remove; rm -rf a; distrifs trash purge :/a/b/v
		until [ "$(distrifs trash list :/ --json)" = "[]" ]; do sleep 0.2; done`)
}
