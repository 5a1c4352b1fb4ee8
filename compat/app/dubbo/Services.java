/** What a provider offers, in the group {@link #FIRST_GROUP} and in each group that it is asked to export. */
public interface Services {
    String FIRST_GROUP = "first";

    /** The group of the service that answers. */
    String group();

    /** Exports and registers this interface in another group. */
    void export(String group);
}
