//! An image with this machine's PostgreSQL and SQLite.

use std::{path::Path, process::Command};

use super::{busybox_tar, run};

const SCRIPT: &str = r#"
mkdir postgres && cd postgres && tar -xf ../postgres.tar
version=$(ls /usr/lib/postgresql | tail -1) && home=/usr/lib/postgresql/$version
files="/usr/bin/sqlite3 $home/lib/plpgsql.so $home/lib/dict_snowball.so"
for program in postgres initdb psql pg_isready pgbench; do files="$files $home/bin/$program"; done
libraries=$(for file in $files; do ldd $file; done | grep -o '/[^ ]*' | sort -u)
cp -L --parents $files $libraries .
cp -r --parents /usr/share/postgresql/$version .
mkdir -p usr/share/zoneinfo var/lib/postgresql/data var/run/postgresql
chown 999:999 var/lib/postgresql/data var/run/postgresql
echo postgres:x:999:999::/var/lib/postgresql:/bin/sh >>etc/passwd
echo '[ -e $PGDATA/PG_VERSION ] || { initdb --no-sync --no-locale -A trust; echo host all all all trust >>$PGDATA/pg_hba.conf; }
exec postgres -h \*' >start
tar -cf ../postgres.tar . && rm -r ../postgres
echo $home/bin
"#;

/// Writes the image's files to `directory`, and returns the arguments with which `import` makes the image of them.
pub fn import_arguments(directory: &Path, name: &str) -> Vec<String> {
    let archive = directory.join("postgres.tar");
    busybox_tar(&archive);
    let programs = run(Command::new("sh").args(["-ec", SCRIPT]).current_dir(directory)).ok();
    let variables = format!("ENV PATH=/bin:/usr/bin:{} PGDATA=/var/lib/postgresql/data", programs.trim());
    let start = r#"CMD ["sh", "/start"]"#;
    ["import", "-c", &variables, "-c", "USER postgres", "-c", start, &archive.display().to_string(), name]
        .map(Into::into)
        .into()
}
