# Runs a throwaway server until standard input closes, which it also does if the test is killed.
# Arguments: an empty folder, the folder of the programs, and the server's options.
folder=$1 programs=$2
shift 2
cd "$folder" 2>&1 || exit
# Keep the pipes from and to the test as descriptors 3 and 4.
exec 3<&0 4>&1 </dev/null >log 2>&1

if "$programs/initdb" --auth=trust --username=postgres --locale=C.UTF-8 --no-sync data; then
    "$programs/postgres" -D data -k "$folder" "$@" 3<&- 4>&- &
    server=$!
    # Repeat the signal, because a server that has only just started ignores it.
    { read -r _ <&3; while kill -QUIT "$server"; do sleep 1; done; } 4>&- &
    wait "$server"
    kill "$!"
fi
tail log >&4
rm -rf "$folder"
