package sql

import (
	"cmp"
	"os"
	"testing"

	"ringside/internal/rig"
)

func TestDriverPsycopg2(t *testing.T) {
	rig.Soak(t)
	python := rig.Interpreter(t, "python3", "-c", "import psycopg2")
	runApp(t, oneShard(t), python, "testdata/drivers/with_psycopg2.py")
}

func TestDriverPsycopg3(t *testing.T) {
	rig.Soak(t)
	python := rig.Interpreter(t, "python3", "-c", "import psycopg")
	runApp(t, oneShard(t), python, "testdata/drivers/with_psycopg3.py")
}

func TestDriverAsyncpg(t *testing.T) {
	rig.Soak(t)
	python := rig.Interpreter(t, "python3", "-c", "import asyncpg")
	runApp(t, oneShard(t), python, "testdata/drivers/with_asyncpg.py")
}

func TestDriverJDBC(t *testing.T) {
	rig.Soak(t)
	runApp(t, oneShard(t), "java", "--class-path", jdbcJar(), "testdata/drivers/WithJDBC.java")
}

func jdbcJar() string {
	return cmp.Or(os.Getenv("RINGSIDE_JDBC_JAR"), "/usr/share/java/postgresql.jar")
}

func TestDriverActiveRecord(t *testing.T) {
	rig.Soak(t)
	ruby := rig.Interpreter(t, "ruby", "-e", `gem "activerecord"; gem "pg"`)
	runApp(t, oneShard(t), ruby, "testdata/drivers/with_activerecord.rb")
}
